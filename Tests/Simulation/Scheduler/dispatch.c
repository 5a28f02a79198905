// The functions of libdispatch that Swift's runtime and the library use. A later compiler may use others, whose work
// would reach the real libdispatch; `pthread_create` then ends the run.
#include "internal.h"

#include <string.h>

void *_Block_copy(const void *block);
void _Block_release(const void *block);
extern const char _dispatch_queue_attr_concurrent;

// MARK: The state of queues and semaphores

/// An entry is never removed. It is initialised again when a new object gets the same address.
typedef struct Object {
    const void *address;
    /// Null for a queue whose jobs may overlap.
    SerialQueue *queue;
    /// The number of blocks on a queue that have not returned.
    long unfinished;
    long permits;
    struct Object *next;
} Object;

static Object *object_at(const void *address) {
    static Object *buckets[4093];
    Object **link = &buckets[(uintptr_t)address % (sizeof buckets / sizeof *buckets)];
    while (*link && (*link)->address != address) link = &(*link)->next;
    if (!*link) {
        *link = calloc(1, sizeof(Object));
        (*link)->address = address;
    }
    return *link;
}

/// Converts a `dispatch_time_t`, whose two highest bits name its clock, to virtual time.
static int64_t virtual_time(uint64_t when) {
    if (when == UINT64_MAX) return FOREVER;
    return when == 0 ? scheduler_now() : (int64_t)(when & (UINT64_MAX >> 2)) - BOOT_OFFSET;
}

// MARK: Queues

static void *register_queue(void *queue, const char *label, const void *attributes) {
    // The queues of Swift's thread pool have opaque attributes, which include a priority.
    bool is_concurrent = attributes == &_dispatch_queue_attr_concurrent || (label && strncmp(label, "Swift", 5) == 0);
    object_at(queue)->queue = is_concurrent ? NULL : new_serial_queue();
    return queue;
}

void *dispatch_queue_create(const char *label, void *attributes) {
    return register_queue(REAL(dispatch_queue_create)(label, attributes), label, attributes);
}

void *dispatch_queue_create_with_target(const char *label, void *attributes, void *target) {
    return register_queue(REAL(dispatch_queue_create_with_target)(label, attributes, target), label, attributes);
}

// The real functions would start a worker of libdispatch, and their number depends on the machine's processors.
void dispatch_queue_set_width(UNUSED void *queue, UNUSED long width) {}
void dispatch_set_target_queue(UNUSED void *queue, UNUSED void *target) {}

void dispatch_after_f(uint64_t when, void *queue, void *context, void (*job)(void *)) {
    if (when != UINT64_MAX) post_job(virtual_time(when), object_at(queue)->queue, job, context);
}

void dispatch_async_f(void *queue, void *context, void (*job)(void *)) { dispatch_after_f(0, queue, context, job); }

static void run_block(void *block) {
    ((void (^)(void))block)();
    _Block_release(block);
}

void dispatch_after(uint64_t when, void *queue, void *block) {
    dispatch_after_f(when, queue, _Block_copy(block), run_block);
}

static void finish_block(Object *object) {
    if (--object->unfinished == 0) wake(&object->unfinished);
}

void dispatch_async(void *queue, void (^body)(void)) {
    Object *object = object_at(queue);
    object->unfinished++;
    dispatch_after(0, queue, ^{
        body();
        finish_block(object);
    });
}

// The library calls these two only on a concurrent queue.
void dispatch_sync(void *queue, void (^body)(void)) {
    Object *object = object_at(queue);
    object->unfinished++;
    body();
    finish_block(object);
}

void dispatch_barrier_async(void *queue, void (^body)(void)) {
    Object *object = object_at(queue);
    dispatch_after(0, queue, ^{
        while (object->unfinished > 0) block(&object->unfinished, FOREVER);
        body();
    });
}

void dispatch_apply(size_t count, UNUSED void *queue, void (^body)(size_t)) {
    for (size_t index = 0; index < count; index++) body(index);
}

// MARK: Timers

/// Swift's runtime implements each sleep with a one-shot timer source. No other kind of source is simulated.
typedef struct {
    /// A real object of libdispatch has the address of its class here.
    const void *mark;
    uint64_t when;
    void *queue, *context;
    void (*handler)(void *);
} Timer;

static const char timer_mark;

void *dispatch_source_create(UNUSED void *type, UNUSED uintptr_t handle, UNUSED unsigned long mask, void *queue) {
    Timer *timer = malloc(sizeof *timer);
    *timer = (Timer){.mark = &timer_mark, .queue = queue};
    return timer;
}

void dispatch_source_set_timer(Timer *timer, uint64_t when, UNUSED uint64_t interval, UNUSED uint64_t leeway) {
    timer->when = when;
}

void dispatch_source_set_event_handler_f(Timer *timer, void (*handler)(void *)) { timer->handler = handler; }
void dispatch_set_context(Timer *timer, void *context) { timer->context = context; }
void dispatch_activate(Timer *timer) { dispatch_after_f(timer->when, timer->queue, timer->context, timer->handler); }

void dispatch_release(Timer *object) {
    if (object->mark == &timer_mark) free(object);
    else REAL(dispatch_release)(object);
}

// MARK: Semaphores

void *dispatch_semaphore_create(long permits) {
    void *semaphore = REAL(dispatch_semaphore_create)(permits);
    object_at(semaphore)->permits = permits;
    return semaphore;
}

long dispatch_semaphore_signal(void *semaphore) {
    object_at(semaphore)->permits++;
    wake(semaphore);
    return 0;
}

long dispatch_semaphore_wait(void *semaphore, uint64_t when) {
    Object *object = object_at(semaphore);
    int64_t deadline = virtual_time(when);
    while (object->permits <= 0) {
        if (scheduler_now() >= deadline) return 1;
        block(semaphore, deadline);
    }
    object->permits--;
    return 0;
}
