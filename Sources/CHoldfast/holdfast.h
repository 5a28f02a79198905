// libholdfast: durable replay queues between regions, as a part of your own Raft state machine.
//
// Compile with `pkg-config --cflags --libs holdfast`, as C99, C++11 or later. In the manual, "Plug into your Raft"
// has a complete program, and the rules that your engine must follow.
//
// Pointers. The library copies what it needs from the arguments, and keeps no pointer after a call. The arguments of a
// callback are valid until it returns. Text is UTF-8 and ends with a zero byte. A pointer may be NULL only where its
// description says so, or if its size or count is 0.
//
// Threads. Any thread may call any function, also concurrently. But the calls of holdfast_apply, holdfast_apply_append
// and holdfast_restore must follow each other in the order of the log. A call needs 32 KiB of stack, which matters in
// a coroutine. Under ThreadSanitizer, set ignore_noninstrumented_modules=1, because the library is not instrumented.
//
// Callbacks. They run on the library's threads or inside your calls, and several can run at once. They must return
// promptly, and must not throw or jump out. Do not hold a lock that a callback needs while you make a call that blocks.
// A callback may call only the functions that its description names, besides holdfast_free and holdfast_version.
//
// The process. The library starts threads, some of which stay until the process ends, so dlclose does not unload it.
// It installs no signal handler, and you need not ignore SIGPIPE. It ends the process if memory runs out. If file
// descriptors run out, calls that need one fail, and the process survives. Its files and connections are close-on-exec,
// except for an unnamed socket pair inside libcurl. All members share one inotify instance.
//
// Fork. A daemon must fork before its first holdfast_open, even one that fails, because a child does not inherit the
// threads. In the child of a later fork, each function that can fail returns "forkedChild", and holdfast_close,
// holdfast_proposed and holdfast_end_write do nothing. The parent is not affected.
//
// Exit. You may call exit while members are open. The library's exit handlers start no further callback, sync the
// members, and stop their deliveries before OpenSSL frees its state. They wait for at most 7 seconds, but the kernel
// cannot end a process while one of its threads waits for a frozen disk. Exit handlers that you register after
// holdfast_open run earlier, and so does the shutdown of an interpreter: if they destroy what your callbacks use, call
// holdfast_close first. If a later exit handler of yours makes a holdfast_call, that member's callbacks run during it.
// A handler that needs the deliveries must be registered after holdfast_open.

#ifndef HOLDFAST_H
#define HOLDFAST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// ---- Errors and memory

// A function that can fail returns NULL on success. Otherwise you own the error, and one call of holdfast_free releases
// it with its texts. Later versions may add fields at the end.
//
// These codes are common: "malformedRequest" for an invalid argument, or for a call that must not be made in a
// callback, and "closed" after holdfast_close. Once a member has stopped, calls return the error that stopped it.
typedef struct {
    const char *code;    // A stable name, such as "full". Later versions may add codes.
    const char *message; // The cause and the remedy, for people.
    const char *json;    // The control socket's error object, with details such as "region".
} holdfast_error;

// Releases an error, or a response of holdfast_call. Does nothing for NULL.
void holdfast_free(void *pointer);

// Returns the library's version as MAJOR.MINOR.PATCH. The text is static: do not release it.
const char *holdfast_version(void);

// ---- Opening and closing

// One member's replica of the queues.
typedef struct holdfast_plug holdfast_plug;

// Receives one line of the log, without a time or a line feed. The level is from 2 (LOG_CRIT) to 7 (LOG_DEBUG).
typedef void holdfast_log_fn(uintptr_t context, int syslog_level, const char *line);

// Opens a member, or creates an empty one, and stores its handle in *plug, or NULL after an error. Blocks on the disk.
//
// `options` is a JSON object, of which the first three keys are required. An unknown key is an error. Relative paths
// begin at the working directory.
//
//   "path"       The member's own directory, whose parent must exist. The member serves the socket control.sock there,
//                so the tool `holdfast` can use the directory as a store. It deletes only what it has created.
//   "cluster"    A name of 1 to 64 bytes, which is the same on all members, and differs from that of other clusters.
//   "name"       The member's name, which is unique and never changes: 1 to 63 characters from A-Z a-z 0-9 . _ -
//   "sinks"      The HTTP receivers to which the leader delivers, such as {"eu":"https://eu.example/writes"}. Give all
//                members the same ones. In place of a URL, a region can have an object with "url", and optionally
//                "headers" (an object), "headers-file", and the PEM files "authority", "certificate" and "key".
//   "controller" Makes this plug a region's outbox, which takes leases from a failover controller elsewhere: see
//                holdfast_begin_write. It is an object with "region", which is this member's region, the controller's
//                base "url", and optionally the other keys of a sink. Without "sinks", the plug delivers the queue
//                named "controller" to URL/append?except=REGION, with the same headers and certificates. Give that sink
//                yourself to add a parameter, such as commutes=true. A sink whose `except` names another region is
//                refused, because that region would miss this one's writes.
//   "heartbeat"  The region that this member serves, by default that in "controller". While the member runs, it sends
//                that region's heartbeats to its own cluster.
//   "logLevel"   "trace", "debug", "info" (the default), "notice", "warning", "error" or "critical".
//
// `log` gets all messages of this member, with `log_context`. If it is NULL, they go to standard error. After an error,
// it is not called again.
//
// Errors include "invalidConfiguration" for the options, "inUse" or "alreadyOpen" for the directory, and "logWentBack"
// if that belongs to another cluster. The call also fails unless 24 file descriptors are free.
holdfast_error *holdfast_open(const char *options, holdfast_log_fn *log, uintptr_t log_context, holdfast_plug **plug);

// Stops the member, and closes its files. Does nothing for NULL.
//
// Other threads may still be using the plug. A holdfast_call that is waiting is interrupted, and proposals need not be
// completed. This function blocks until all calls and callbacks have ended, and no callback runs afterwards. Calling it
// in a callback would deadlock, and ends the process instead.
//
// The handle stays valid, at the cost of a few hundred bytes: later calls return "closed", and you may close it again.
void holdfast_close(holdfast_plug *plug);

// ---- Proposals

// Submits an entry of at most 1 MiB to your engine. This must also work on a follower.
//
// Copy the entry, and return without waiting for the engine. Tag it, so that your state machine can tell it from your
// own entries. Report the result with holdfast_proposed. This callback may call holdfast_proposed and holdfast_apply.
typedef void holdfast_propose_fn(uintptr_t context, const void *entry, size_t size, uint64_t ticket);

// Returns whether this member is the engine's leader.
typedef bool holdfast_is_leading_fn(uintptr_t context);

// Connects the member to your engine. Does not block, but the callbacks can run before it has returned.
//
// Until then, the member applies entries, but proposes and delivers nothing. If `is_leading` is NULL, the members elect
// a leader through the log. Another call replaces the callbacks. Keep each `context` valid until the plug is closed.
holdfast_error *holdfast_connect(holdfast_plug *plug, holdfast_propose_fn *propose, holdfast_is_leading_fn *is_leading,
                                 uintptr_t context);

enum {
    HOLDFAST_COMMITTED = 0,      // The engine has committed the entry, or has accepted it and reports no more.
    HOLDFAST_NOT_PROPOSED = 1,   // The entry will certainly never be committed, for example because there is no leader.
    HOLDFAST_OUTCOME_UNKNOWN = 2 // Any other failure. An invalid outcome counts as this one.
};

// Reports the outcome of a proposal. Does not block. `reason` appears in error messages, and may be NULL.
//
// The library retries failed proposals, and executes each command once. A ticket expires when its entry is applied, or
// after a few seconds. An expired, repeated or unknown ticket is ignored, also after holdfast_close.
void holdfast_proposed(uint64_t ticket, int outcome, const char *reason);

// ---- Committed entries

// Applies a committed entry that came from the `propose` callback of any member, without your tag. With a `size` of 0,
// it only advances the durable index.
//
// Indices may have gaps, and only an empty entry may have index 0. One that was applied already has no effect. The call
// returns before the entry is applied, and blocks only while 32 MiB of entries are waiting, so an entry's failure is
// returned by later calls. That failure is "logConflict" if a call that a restart has lost is skipped or changed.
holdfast_error *holdfast_apply(holdfast_plug *plug, uint64_t index, const void *entry, size_t size);

enum { HOLDFAST_PUT = 0, HOLDFAST_DELETE = 1 };

// A write for other regions. Set unused fields to zero. The layout of this structure will not change.
typedef struct {
    const void *key;
    size_t key_size; // At most 65,535.
    const void *value;
    size_t value_size;    // At most 16 MiB.
    const void *clock;    // Opaque data with which receivers resolve conflicts, such as a vector clock.
    size_t clock_size;    // At most 65,535.
    int64_t timestamp_ms; // When the write was made, in milliseconds since 1970, for receivers; 0 for none.
    uint32_t kind;        // HOLDFAST_PUT or HOLDFAST_DELETE.
    uint32_t flags;       // Reserved; must be 0.
} holdfast_write;

// Checks whether the regions' queues can take these writes. Call it before you propose an entry of your own, because a
// committed write cannot be refused. It reads only this member's state, reserves nothing, and does not block.
//
// On success, it stores the time to put into your entry in *time_ms, unless that is NULL.
//
// After each start, it fails with "logUnavailable" until the member has opened a session in your log, which keeps new
// writes from getting the identities of lost ones. The member does that by itself after holdfast_connect, with two
// entries. The requests `create` and `look` wait for it, unless the log is unavailable.
//
// Other errors include "full", "tooLarge", "unknownRegion" and "notConfigured".
holdfast_error *holdfast_check_append(holdfast_plug *plug, const holdfast_write *writes, size_t write_count,
                                      const char *const *regions, size_t region_count, int64_t *time_ms);

// Queues writes for the regions, as an effect of your own committed entry at `index`. Make at most one call for each
// index, with the same arguments on every member. It treats indices and blocks as holdfast_apply does.
//
// A full queue is no error. Neither is a write that is too large, or a region whose name is unknown or invalid. What
// cannot be queued is logged, and shown by the request `health`, and the other regions still get their writes. An error
// means that this call has queued nothing, because the member has stopped, or because of a mistake in your program.
holdfast_error *holdfast_apply_append(holdfast_plug *plug, uint64_t index, int64_t time_ms,
                                      const holdfast_write *writes, size_t write_count, const char *const *regions,
                                      size_t region_count);

// ---- Leases
//
// With the option "controller", the member renews its region's lease with POST /lead. It does so only while its own
// entries pass through your log, and after the request `create`, so a region that cannot commit falls silent. It logs
// each new reason for a failed request once. Its own plug refuses requests for leases and failovers.

// Begins a client's write, and stores the lease's epoch in *epoch, unless that is NULL. Does not block.
//
// On success, commit the write within half of the lease's duration, and then call holdfast_end_write. Without a lease,
// the error is "notLeader". Its message says why, and "region" in its JSON is the last known primary, if there is one.
// A promoted region gets this error until it has received the writes of the previous primary.
holdfast_error *holdfast_begin_write(holdfast_plug *plug, uint64_t *epoch);

// Ends a write, once your engine has committed it or has given up. Call it exactly once for each successful call of
// holdfast_begin_write, on any thread, because a switchover waits for it. Does not block, and does nothing for NULL.
void holdfast_end_write(holdfast_plug *plug);

// ---- Durability and snapshots
//
// These functions block on the disk, for seconds if the state is large, but never wait for the engine.

// Makes all entries so far durable. On success, it stores the index of the last one in *durable_index, unless that is
// NULL. At a start, and after any holdfast_restore, that is the index after which the engine must deliver all entries
// again. It is 0 if a damaged store was discarded. If your log does not reach back that far, restore a snapshot first.
holdfast_error *holdfast_sync(holdfast_plug *plug, uint64_t *durable_index);

// Atomically replaces the file at `path` with a durable snapshot of all entries so far, which any member can restore.
// Other threads may apply entries meanwhile. After an error, the engine must keep its log.
//
// The file is built in a directory holdfast-scratch-* beside it. If the process is killed, the next snapshot in the
// same parent directory removes that.
holdfast_error *holdfast_snapshot(holdfast_plug *plug, const char *path);

// Verifies and installs the snapshot at `path`, unless this member's state is at least as recent. You keep the file.
// After an error, such as "damaged", the state is unchanged.
holdfast_error *holdfast_restore(holdfast_plug *plug, const char *path);

// Copies the snapshot at `path` to the new file `copy`, which members install even if their state is newer. Use it to
// roll a cluster back, or to start one from a backup. `epoch_seen` is the highest epoch that the cluster or any region
// has seen.
holdfast_error *holdfast_copy_for_rollback(const char *path, const char *copy, uint64_t epoch_seen);

// ---- All other operations

// Executes a request of the control socket, such as `health {}`, without a length prefix or a preceding `hello`.
//
// Unless `response` is NULL, it stores the text after "ok " in *response, or NULL after an error. That text is a JSON
// object, and for a batch one more for each entry, each followed by a line feed. Release it with holdfast_free.
//
// It blocks until the request is complete. Most requests need the engine to commit and apply an entry, so never call it
// on a thread that the engine needs for that. Without a quorum, a request fails after about 10 seconds with
// "logUnavailable" or "outcomeUnknown". After the latter, it may still take effect.
//
// No request reports its progress, and `batch` lacks the field "interrupt". All your threads count as one consumer of a
// queue, which keeps it until you close the plug. They get the same entries until one of them acknowledges those.
//
// The response to `metrics {}` has this member's metrics for Prometheus in the field "text". That request needs no
// quorum, and also works after the member has stopped.
holdfast_error *holdfast_call(holdfast_plug *plug, const char *request, char **response);

#ifdef __cplusplus
}
#endif

#endif
