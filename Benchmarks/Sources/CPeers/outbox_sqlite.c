// An outbox on SQLite, in WAL mode with synchronous=FULL: a table and a reading connection for each region.
#include "common.h"
#include "CPeers.h"

#include <sqlite3.h>

typedef struct {
    sqlite3 *reader;
    sqlite3_stmt *insert, *remove, *select;
    uint64_t deleted;
} region_table;

typedef struct {
    sqlite3 *writer;
    sqlite3_stmt *begin, *commit;
    uint32_t count;
    region_table regions[OUTBOX_REGIONS_MAX];
} sqlite_outbox;

/// `format` may name the region's table as `queue%u`.
static sqlite3_stmt *compile(sqlite3 *connection, const char *format, uint32_t region) {
    char *text = sqlite3_mprintf(format, region);
    sqlite3_stmt *statement = NULL;
    sqlite3_prepare_v3(connection, text, -1, SQLITE_PREPARE_PERSISTENT, &statement, NULL);
    sqlite3_free(text);
    return statement;
}

static bool execute(sqlite3_stmt *statement) {
    bool is_done = sqlite3_step(statement) == SQLITE_DONE;
    return sqlite3_reset(statement) == SQLITE_OK && is_done;
}

/// Each connection belongs to one thread at a time, so it needs no mutex.
static bool connect(const char *path, sqlite3 **connection) {
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX;
    return sqlite3_open_v2(path, connection, flags, NULL) == SQLITE_OK
        && sqlite3_busy_timeout(*connection, 5000) == SQLITE_OK;
}

static const char *open_outbox(const char *directory, uint32_t regions, void **opened) {
    sqlite_outbox *store = *opened = calloc(1, sizeof *store);
    if (!store) return "no memory";
    store->count = regions;
    char path[4096];
    snprintf(path, sizeof path, "%s/data.sqlite", directory);
    const char *pragmas = "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL";
    if (!connect(path, &store->writer) || sqlite3_exec(store->writer, pragmas, NULL, NULL, NULL) != SQLITE_OK) {
        return "cannot create the database";
    }
    store->begin = compile(store->writer, "BEGIN IMMEDIATE", 0);
    store->commit = compile(store->writer, "COMMIT", 0);
    for (uint32_t index = 0; index < regions; index++) {
        region_table *region = &store->regions[index];
        sqlite3_stmt *create =
            compile(store->writer, "CREATE TABLE queue%u(position INTEGER PRIMARY KEY, record BLOB NOT NULL)", index);
        bool is_created = execute(create);
        sqlite3_finalize(create);
        if (!is_created || !connect(path, &region->reader)) return "cannot create a region's table";
        region->insert = compile(store->writer, "INSERT INTO queue%u VALUES(?1, ?2)", index);
        region->remove = compile(store->writer, "DELETE FROM queue%u WHERE position <= ?1", index);
        region->select = compile(
            region->reader, "SELECT position, record FROM queue%u WHERE position > ?1 ORDER BY position LIMIT ?2", index);
    }
    return NULL;
}

static const char *commit_outbox(
    void *opened, const peer_batch *records, uint64_t from, uint64_t through, const uint64_t *delivered) {
    sqlite_outbox *store = opened;
    if (!execute(store->begin)) return "BEGIN failed";
    for (uint32_t index = 0; index < store->count; index++) {
        region_table *region = &store->regions[index];
        if (delivered[index] > region->deleted) {
            region->deleted = delivered[index];
            sqlite3_bind_int64(region->remove, 1, (sqlite3_int64)region->deleted);
            if (!execute(region->remove)) return "DELETE failed";
        }
        for (uint64_t position = from + 1; position <= through; position++) {
            uint32_t number = (uint32_t)(position % records->count);
            sqlite3_bind_int64(region->insert, 1, (sqlite3_int64)position);
            sqlite3_bind_blob64(
                region->insert, 2, record_bytes(records, number), record_size(records, number), SQLITE_STATIC);
            if (!execute(region->insert)) return "INSERT failed";
        }
    }
    return execute(store->commit) ? NULL : "COMMIT failed";
}

static const char *read_outbox(void *opened, uint32_t region, uint64_t count, peer_sum *sum) {
    sqlite3_stmt *select = ((sqlite_outbox *)opened)->regions[region].select;
    uint64_t last = sum->last + count;
    sqlite3_bind_int64(select, 1, (sqlite3_int64)sum->last);
    sqlite3_bind_int64(select, 2, (sqlite3_int64)count);
    while (sqlite3_step(select) == SQLITE_ROW) {
        const uint8_t *bytes = sqlite3_column_blob(select, 1);
        sum_record(sum, (uint64_t)sqlite3_column_int64(select, 0), bytes, (size_t)sqlite3_column_bytes(select, 1));
    }
    return sqlite3_reset(select) == SQLITE_OK && sum->last == last ? NULL : "SELECT failed";
}

static void close_outbox(void *opened) {
    sqlite_outbox *store = opened;
    for (uint32_t index = 0; index < store->count; index++) {
        region_table *region = &store->regions[index];
        sqlite3_finalize(region->insert);
        sqlite3_finalize(region->remove);
        sqlite3_finalize(region->select);
        sqlite3_close(region->reader);
    }
    sqlite3_finalize(store->begin);
    sqlite3_finalize(store->commit);
    sqlite3_close(store->writer);
    free(store);
}

outbox_kind outbox_sqlite(void) { return (outbox_kind){open_outbox, commit_outbox, read_outbox, close_outbox}; }
