// Preloaded into a program: counts what it takes, all threads. Tools/counts compiles it.
#define _GNU_SOURCE
#include "Sources/CPeers/include/CPeers.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

static atomic_ullong allocations, writes, written_bytes, syncs;

/// The instructions since the program began, without those in here. Callgrind counts them, and tells them in a file: with each
/// call the next one of those that CALLGRIND_OUT names.
static unsigned long long count_instructions(void) {
    static unsigned long long instructions;
    static unsigned files;
    const char *out = getenv("CALLGRIND_OUT");
    if (!out) return 0;
    CALLGRIND_DUMP_STATS;
    char path[4096], line[4096];
    snprintf(path, sizeof path, "%s.%u", out, ++files);
    FILE *file = fopen(path, "r");
    if (!file) abort();
    unsigned long long found = 0;
    while (fgets(line, sizeof line, file)) sscanf(line, "totals: %llu", &found);
    fclose(file);
    unlink(path);
    instructions += found;
    CALLGRIND_ZERO_STATS;
    return instructions;
}

/// Valgrind 3.19 writes into the mask, which Swift's main thread has in memory that is only read.
int sigsuspend(const sigset_t *mask) {
    sigset_t copy = *mask;
    return (int)syscall(SYS_rt_sigsuspend, &copy, 8);
}

void holdfast_counting(peer_counts *counts) {
    *counts = (peer_counts){.allocations = allocations, .writes = writes, .written_bytes = written_bytes, .syncs = syncs};
    counts->instructions = count_instructions();
}

// The C library's own names for what these stand before.
extern void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);
extern void *__libc_memalign(size_t, size_t);

void *malloc(size_t size) {
    allocations++;
    return __libc_malloc(size);
}

void *calloc(size_t count, size_t size) {
    allocations++;
    return __libc_calloc(count, size);
}

void *realloc(void *pointer, size_t size) {
    allocations++;
    return __libc_realloc(pointer, size);
}

void *aligned_alloc(size_t alignment, size_t size) {
    allocations++;
    return __libc_memalign(alignment, size);
}

int posix_memalign(void **pointer, size_t alignment, size_t size) {
    allocations++;
    *pointer = __libc_memalign(alignment, size);
    return *pointer ? 0 : 12;
}

/// A write to a file that was opened with O_DSYNC returns when it is on the disk: it is a sync as well.
static ssize_t count_write(int file, ssize_t size) {
    writes++;
    if (fcntl(file, F_GETFL) & O_DSYNC) syncs++;
    if (size > 0) written_bytes += (unsigned long long)size;
    return size;
}

/// The function that this one stands before. Finding it takes a thousand instructions, so it is done once.
#define NEXT(name) \
    ({ \
        static __typeof__(&name) next; \
        if (!next) next = (__typeof__(&name))dlsym(RTLD_NEXT, #name); \
        next; \
    })

// The store chooses the thread of a transaction by the time of the last commits, and looks for lost files from time to time. So
// its counts would depend on the disk and on the load of the machine. Here, its time passes a thousand times more slowly.

static struct timespec scaled(struct timespec time, long long times, long long divided_by) {
    long long nanoseconds = (time.tv_sec * 1000000000LL + time.tv_nsec) / divided_by * times;
    return (struct timespec){.tv_sec = nanoseconds / 1000000000, .tv_nsec = nanoseconds % 1000000000};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = NEXT(clock_gettime)(clock, time);
    if (result == 0 && clock == CLOCK_MONOTONIC) *time = scaled(*time, 1, 1000);
    return result;
}

/// Which descriptors are timers on that clock. They must be as slow, or Dispatch and NIO would set them again and again.
static atomic_bool is_slow_timer[1024];

int timerfd_create(int clock, int flags) {
    int timer = NEXT(timerfd_create)(clock, flags);
    if (timer >= 0 && timer < 1024) is_slow_timer[timer] = clock == CLOCK_MONOTONIC;
    return timer;
}

int timerfd_settime(int timer, int flags, const struct itimerspec *wanted, struct itimerspec *old) {
    struct itimerspec set = *wanted;
    if (timer >= 0 && timer < 1024 && is_slow_timer[timer]) set.it_value = scaled(set.it_value, 1000, 1);
    return NEXT(timerfd_settime)(timer, flags, &set, old);
}

ssize_t write(int file, const void *bytes, size_t size) { return count_write(file, NEXT(write)(file, bytes, size)); }

ssize_t pwrite(int file, const void *bytes, size_t size, off_t offset) {
    return count_write(file, NEXT(pwrite)(file, bytes, size, offset));
}

ssize_t pwrite64(int file, const void *bytes, size_t size, off64_t offset) {
    return count_write(file, NEXT(pwrite64)(file, bytes, size, offset));
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    return count_write(file, NEXT(writev)(file, parts, count));
}

ssize_t pwritev(int file, const struct iovec *parts, int count, off_t offset) {
    return count_write(file, NEXT(pwritev)(file, parts, count, offset));
}

ssize_t pwritev64(int file, const struct iovec *parts, int count, off64_t offset) {
    return count_write(file, NEXT(pwritev64)(file, parts, count, offset));
}

int fsync(int file) {
    syncs++;
    return NEXT(fsync)(file);
}

int fdatasync(int file) {
    syncs++;
    return NEXT(fdatasync)(file);
}
