// Queues each line of standard input, "KEY,VALUE", as an entry of a new plug's log, and then writes a snapshot. Prints
// the seconds that each of the two has taken.
#include <holdfast.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static holdfast_plug *plug;
static pthread_mutex_t log_lock = PTHREAD_MUTEX_INITIALIZER;
static uint64_t last_index;

static void must(holdfast_error *error) {
    if (error == NULL) return;
    fprintf(stderr, "%s: %s\n", error->code, error->message);
    exit(1);
}

// A cluster of one member without a log on disk, so that only the plug is timed.
static void propose(uintptr_t context, const void *entry, size_t size, uint64_t ticket) {
    (void)context;
    pthread_mutex_lock(&log_lock);
    must(holdfast_apply(plug, ++last_index, entry, size));
    pthread_mutex_unlock(&log_lock);
    holdfast_proposed(ticket, HOLDFAST_COMMITTED, NULL);
}

static bool is_leading(uintptr_t context) {
    (void)context;
    return true;
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

int main(void) {
    must(holdfast_open("{\"path\":\"plug\",\"cluster\":\"bench\",\"name\":\"n1\"}", NULL, 0, &plug));
    must(holdfast_connect(plug, propose, is_leading, 0));
    must(holdfast_call(plug, "create {\"local\":\"us\",\"regions\":[\"us\",\"eu\"]}", NULL));
    const char *regions[] = {"eu"};
    char *line = NULL;
    size_t capacity = 0;
    double start = now();
    for (ssize_t length; (length = getline(&line, &capacity, stdin)) > 0;) {
        size_t key_size = strcspn(line, ",");
        holdfast_write write = {
            .key = line, .key_size = key_size, .value = line + key_size + 1, .value_size = (size_t)length - key_size - 2};
        int64_t time_ms;
        must(holdfast_check_append(plug, &write, 1, regions, 1, &time_ms));
        pthread_mutex_lock(&log_lock);
        must(holdfast_apply_append(plug, ++last_index, time_ms, &write, 1, regions, 1));
        pthread_mutex_unlock(&log_lock);
    }
    must(holdfast_sync(plug, NULL));
    double queued = now();
    must(holdfast_snapshot(plug, "snapshot"));
    printf("%f %f\n", queued - start, now() - queued);
    free(line);
    holdfast_close(plug);
}
