// Measures the cost of idle plugs in one process, for the article "Performance". Run it in an empty directory.
//
//   idle PLUGS SECONDS

#include "host.h"

#include <sys/inotify.h>
#include <time.h>

static double seconds_of(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static uint64_t count_entries(host *members, int count) {
    uint64_t entries = 0;
    for (int i = 0; i < count; i++) {
        pthread_mutex_lock(&members[i].lock);
        entries += members[i].index;
        pthread_mutex_unlock(&members[i].lock);
    }
    return entries;
}

// The bytes that this process has caused to be written to the disk, without the file system's journal.
static double written_bytes(void) {
    FILE *file = fopen("/proc/self/io", "r");
    CHECK(file);
    char name[32];
    double value;
    do CHECK(fscanf(file, "%31s %lf", name, &value) == 2);
    while (strcmp(name, "write_bytes:") != 0);
    fclose(file);
    return value;
}

int main(int argument_count, char **arguments) {
    CHECK(argument_count == 3);
    int count = atoi(arguments[1]), seconds = atoi(arguments[2]);
    host *members = calloc(count, sizeof *members);
    CHECK(count > 0 && seconds > 0 && members);
    const char *const eu[] = {"eu"};
    for (int i = 0; i < count; i++) {
        char path[32];
        snprintf(path, sizeof path, "plug-%d", i);
        start(&members[i], path, "");
        deploy(&members[i]);
        // With the default timeout, the leader reports the silence of the regions to the log every two seconds.
        OK(holdfast_call(members[i].plug, TEXT(configure {"suspectAfterMs":15000}), NULL));
        // A store begins to watch its files after a few syncs.
        for (int round = 0; round < 8; round++) commit(&members[i], (holdfast_write){.key = "k", .key_size = 1}, eu, 1);
    }
    // Let the elections end, and the silent regions become suspect.
    sleep(20);

    uint64_t entries = count_entries(members, count);
    double began = seconds_of(CLOCK_MONOTONIC), used = seconds_of(CLOCK_PROCESS_CPUTIME_ID);
    double written = written_bytes();
    sleep(seconds);
    double elapsed = seconds_of(CLOCK_MONOTONIC) - began;
    printf("processor: %.1f %% of a core\n", 100 * (seconds_of(CLOCK_PROCESS_CPUTIME_ID) - used) / elapsed);
    printf("log entries: %.1f a second\n", (count_entries(members, count) - entries) / elapsed);
    printf("written: %.0f KiB a second\n", (written_bytes() - written) / 1024 / elapsed);
    fflush(stdout);
    CHECK(system("grep -E '^(Threads|VmSize|RssAnon|RssFile)' /proc/$PPID/status; "
                 "echo descriptors: $(ls /proc/$PPID/fd | wc -l); "
                 "echo inotify instances: $(ls -l /proc/$PPID/fd | grep -c inotify); "
                 "echo disk: $(du -sk . | cut -f1) KiB") == 0);
    CHECK(inotify_init1(IN_CLOEXEC) >= 0);
    for (int i = 0; i < count; i++) {
        CHECK(answers(&members[i], "health {}", TEXT("canServe":true)));
        stop(&members[i]);
    }
    return 0;
}
