// The functions of libc for threads, locks, clocks and random numbers.
#include "internal.h"

#include <errno.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/// The reading of the wall clock at the start, in nanoseconds since 1970.
static const int64_t wall_offset = 1800000000000000000;

/// Swift's runtime seeds its hash tables before this runs, so the program starts again to get a fixed order in them.
__attribute__((constructor)) static void fix_hash_order(UNUSED int count, char **arguments) {
    if (getenv("SWIFT_DETERMINISTIC_HASHING")) return;
    setenv("SWIFT_DETERMINISTIC_HASHING", "1", 1);
    execv("/proc/self/exe", arguments);
    abort();
}

// MARK: Threads

typedef struct {
    Thread *thread;
    void *(*body)(void *);
    void *argument;
} Start;

/// The threads whose body has not returned; a free slot is 0.
static pthread_t live_threads[1024];

static pthread_t *find_live_thread(pthread_t identifier) {
    for (size_t slot = 0; slot < sizeof live_threads / sizeof *live_threads; slot++) {
        if (live_threads[slot] == identifier) return &live_threads[slot];
    }
    return NULL;
}

static void *run_thread(void *argument) {
    Start start = *(Start *)argument;
    free(argument);
    enter_thread(start.thread);
    void *result = start.body(start.argument);
    *find_live_thread(pthread_self()) = 0;
    wake(live_threads);
    leave_thread();
    return result;
}

int pthread_create(pthread_t *identifier, const pthread_attr_t *attributes, void *(*body)(void *), void *argument) {
    if (!is_scheduled()) return REAL(pthread_create)(identifier, attributes, body, argument);
    Dl_info place;
    if (dladdr((void *)body, &place) && strstr(place.dli_fname, "libdispatch")) {
        fputs("Work has reached the real libdispatch, so a seed would not repeat this run.\n", stderr);
        abort();
    }
    Start *start = malloc(sizeof *start);
    *start = (Start){admit_thread(), body, argument};
    pthread_t *slot = find_live_thread(0);
    if (!slot) abort();
    int status = REAL(pthread_create)(identifier, attributes, run_thread, start);
    if (status == 0) *slot = *identifier;
    return status;
}

// LMDB writes a compact copy on a second thread, with a condition variable.
int pthread_join(pthread_t identifier, void **result) {
    while (is_scheduled() && find_live_thread(identifier)) block(live_threads, FOREVER);
    return REAL(pthread_join)(identifier, result);
}

int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex) {
    if (!is_scheduled()) return REAL(pthread_cond_wait)(condition, mutex);
    pthread_mutex_unlock(mutex);
    block(condition, FOREVER);
    return pthread_mutex_lock(mutex);
}

int pthread_cond_signal(pthread_cond_t *condition) {
    if (is_scheduled()) wake(condition);
    return REAL(pthread_cond_signal)(condition);
}

/// Locks are rarely contended, so this count lets most unlocks skip the search for a waiting thread.
static int mutex_waiters;

int pthread_mutex_lock(pthread_mutex_t *mutex) {
    int status;
    while ((status = pthread_mutex_trylock(mutex)) == EBUSY) {
        if (!is_scheduled()) continue;
        mutex_waiters++;
        block(mutex, FOREVER);
        mutex_waiters--;
    }
    return status;
}

int pthread_mutex_unlock(pthread_mutex_t *mutex) {
    if (mutex_waiters > 0 && is_scheduled()) wake(mutex);
    return REAL(pthread_mutex_unlock)(mutex);
}

int sched_yield(void) {
    if (is_scheduled()) block(NULL, scheduler_now());
    return 0;
}

// MARK: Clocks and random numbers

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!is_scheduled()) return REAL(clock_gettime)(clock, time);
    int64_t reading = scheduler_now() + (clock == CLOCK_REALTIME ? wall_offset : BOOT_OFFSET);
    *time = (struct timespec){reading / 1000000000, reading % 1000000000};
    return 0;
}

// Swift's `SystemRandomNumberGenerator` calls `getrandom` through this function.
long syscall(long number, ...) {
    long words[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) words[index] = va_arg(list, long);
    va_end(list);
    if (number != SYS_getrandom || !is_scheduled()) {
        return REAL(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);
    }
    uint64_t bits = 0;
    for (long index = 0; index < words[1]; index++) {
        bits = index % 8 == 0 ? next_random() : bits >> 8;
        ((unsigned char *)words[0])[index] = (unsigned char)bits;
    }
    return words[1];
}

// The library chooses the number of its helper threads from this.
long sysconf(int name) { return name == _SC_NPROCESSORS_ONLN ? 2 : REAL(sysconf)(name); }
