// A deterministic scheduler for an unmodified Swift program.
//
// A program that links this library gets its own versions of the functions of libdispatch, libc and LMDB through which
// tasks, queues and threads wait, read clocks, get random numbers and reach the disk. It must not use sockets.
#pragma once

#include <stdbool.h>
#include <stdint.h>

/// From now on, one thread runs at a time, the seed selects the order, and all clocks are virtual.
void scheduler_start(uint64_t seed);
/// Runs jobs until one of them ends the process.
_Noreturn void scheduler_run(void);
/// Runs a job after a delay in virtual nanoseconds. The job may block.
void scheduler_post(int64_t delay, void (*_Nonnull job)(void *_Nonnull), void *_Nonnull context);
/// The virtual nanoseconds since the start.
int64_t scheduler_now(void);
/// A hash of all scheduling decisions so far.
uint64_t scheduler_trace(void);

typedef struct {
    /// How long each sync takes in addition to the usual time; negative if it does not return.
    int64_t sync_nanoseconds;
    /// Whether writes block, and LMDB's transactions too, because even a reader writes to the lock file.
    bool is_frozen;
    /// Whether the files can grow only by as much as they shrink.
    bool is_full;
} DiskFaults;

/// Puts a directory on one of eight disks, in place of its previous directory, which then has no faults any more.
void disk_mount(int disk, const char *_Nonnull directory);
/// Changes the faults of a disk, also for the calls that are waiting for it.
void disk_set_faults(int disk, DiskFaults faults);
/// Whether the real file system of a directory has a gibibyte of free space.
bool disk_has_room(const char *_Nonnull directory);
/// The total size of the files in a directory tree.
int64_t disk_used_bytes(const char *_Nonnull directory);
