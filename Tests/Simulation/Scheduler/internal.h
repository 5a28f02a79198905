// What the replaced functions need from the scheduler.
#pragma once
#define _GNU_SOURCE

#include <dlfcn.h>
#include <stdlib.h>

#include "scheduler.h"

/// The function that this library replaces.
#define REAL(name)                                             \
    ({                                                         \
        static __typeof__(&name) real;                         \
        real ? real : (real = dlsym(RTLD_NEXT, #name));        \
    })

/// Marks a parameter that exists only because the caller dictates the signature.
#define UNUSED __attribute__((unused))

#define FOREVER INT64_MAX
/// The reading of the monotonic clocks at the start, in nanoseconds.
#define BOOT_OFFSET 1000000000000

typedef struct Thread Thread;
typedef struct SerialQueue SerialQueue;

/// Whether the scheduler has started, and controls the calling thread.
bool is_scheduled(void);
/// The next number of the sequence that the seed selects.
uint64_t next_random(void);

SerialQueue *new_serial_queue(void);
/// Runs a job at a virtual time. With a queue, it also waits until the earlier jobs of that queue have returned.
void post_job(int64_t at, SerialQueue *queue, void (*job)(void *), void *context);

/// Lets other threads run until `wake(address)` or the deadline. The address may be null.
void block(const void *address, int64_t deadline);
void wake(const void *address);

/// Registers a thread that is about to be created.
Thread *admit_thread(void);
/// Called first and last on that thread.
void enter_thread(Thread *thread);
void leave_thread(void);
