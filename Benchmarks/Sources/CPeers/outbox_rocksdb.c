// An outbox on RocksDB with synced writes. A key is the region's number in its first byte, and then the position.
#include "common.h"
#include "CPeers.h"

#include <rocksdb/c.h>

typedef struct {
    rocksdb_options_t *options;
    rocksdb_writeoptions_t *synced;
    rocksdb_readoptions_t *reads;
    rocksdb_writebatch_t *batch;
    rocksdb_t *database;
    uint32_t count;
    uint64_t deleted[OUTBOX_REGIONS_MAX];
} rocksdb_outbox;

typedef struct {
    char bytes[8];
} outbox_key;

static outbox_key key_of(uint32_t region, uint64_t position) {
    outbox_key key;
    put_big_endian((uint8_t *)key.bytes, (uint64_t)region << 56 | position);
    return key;
}

static const char *result(char *error, const char *sentence) {
    if (!error) return NULL;
    rocksdb_free(error);
    return sentence;
}

static const char *open_outbox(const char *directory, uint32_t regions, void **opened) {
    rocksdb_outbox *store = *opened = calloc(1, sizeof *store);
    if (!store) return "no memory";
    store->count = regions;
    store->options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(store->options, 1);
    store->synced = rocksdb_writeoptions_create();
    rocksdb_writeoptions_set_sync(store->synced, 1);
    store->reads = rocksdb_readoptions_create();
    store->batch = rocksdb_writebatch_create();
    char *error = NULL;
    store->database = rocksdb_open(store->options, directory, &error);
    return result(error, "cannot create the database");
}

static const char *commit_outbox(
    void *opened, const peer_batch *records, uint64_t from, uint64_t through, const uint64_t *delivered) {
    rocksdb_outbox *store = opened;
    rocksdb_writebatch_clear(store->batch);
    for (uint32_t region = 0; region < store->count; region++) {
        // Range deletions would be shorter, but thousands of them slow down every read.
        while (store->deleted[region] < delivered[region]) {
            outbox_key key = key_of(region, ++store->deleted[region]);
            rocksdb_writebatch_delete(store->batch, key.bytes, sizeof key);
        }
        for (uint64_t position = from + 1; position <= through; position++) {
            outbox_key key = key_of(region, position);
            uint32_t number = (uint32_t)(position % records->count);
            const char *bytes = (const char *)record_bytes(records, number);
            rocksdb_writebatch_put(store->batch, key.bytes, sizeof key, bytes, record_size(records, number));
        }
    }
    char *error = NULL;
    rocksdb_write(store->database, store->synced, store->batch, &error);
    return result(error, "a write failed");
}

static const char *read_outbox(void *opened, uint32_t region, uint64_t count, peer_sum *sum) {
    rocksdb_outbox *store = opened;
    uint64_t last = sum->last + count;
    outbox_key first = key_of(region, sum->last + 1);
    rocksdb_iterator_t *rows = rocksdb_create_iterator(store->database, store->reads);
    rocksdb_iter_seek(rows, first.bytes, sizeof first);
    while (rocksdb_iter_valid(rows)) {
        size_t size;
        const uint8_t *bytes = (const uint8_t *)rocksdb_iter_value(rows, &size);
        // One more step would scan all the deleted keys of the next region.
        if (!sum_record(sum, sum->last + 1, bytes, size) || sum->last == last) break;
        rocksdb_iter_next(rows);
    }
    rocksdb_iter_destroy(rows);
    return sum->last == last ? NULL : "a read failed";
}

static void close_outbox(void *opened) {
    rocksdb_outbox *store = opened;
    if (store->database) rocksdb_close(store->database);
    rocksdb_writebatch_destroy(store->batch);
    rocksdb_readoptions_destroy(store->reads);
    rocksdb_writeoptions_destroy(store->synced);
    rocksdb_options_destroy(store->options);
    free(store);
}

outbox_kind outbox_rocksdb(void) { return (outbox_kind){open_outbox, commit_outbox, read_outbox, close_outbox}; }
