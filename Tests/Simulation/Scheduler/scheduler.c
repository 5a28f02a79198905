// Exactly one thread holds the baton and runs. When it blocks or its job returns, the seed selects the next job or
// thread among those that are ready. If none is ready, the time jumps to the next timer.
#include "internal.h"

#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <unistd.h>

/// Every step takes some virtual time, so that a loop that polls a clock ends.
enum { STEP_NANOSECONDS = 2000 };

/// A job to run, or a blocked thread to resume.
typedef struct Step {
    int64_t at;
    uint64_t number;
    void (*job)(void *);
    void *context;
    SerialQueue *queue;
    struct Step *next_in_queue;
    Thread *thread;
    /// The wait that this step ends. A wait can have several steps, such as a wake-up and a timeout; the first counts.
    uint64_t wait;
} Step;

struct Thread {
    sem_t baton;
    uint64_t wait;
    const void *awaited;
    /// The first job of an idle worker when it gets the baton.
    Step *handed;
    /// The next thread in the list of idle workers, or in that of the threads that wait for an address.
    Thread *next;
};

struct SerialQueue {
    bool is_busy;
    Step *first, *last;
};

typedef struct {
    Step **steps;
    size_t count, capacity;
} StepList;

static uint64_t random_state, step_count, trace;
static int64_t now;
static StepList ready;
/// A binary heap, ordered by time.
static StepList timers;
static Thread *idle_workers, *waiting_threads;
static __thread Thread *self;

bool is_scheduled(void) { return self != NULL; }

// This is SplitMix64.
uint64_t next_random(void) {
    uint64_t value = random_state += 0x9e3779b97f4a7c15;
    value = (value ^ value >> 30) * 0xbf58476d1ce4e5b9;
    value = (value ^ value >> 27) * 0x94d049bb133111eb;
    return value ^ value >> 31;
}

// MARK: Steps

static void push(StepList *list, Step *step) {
    if (list->count == list->capacity) {
        list->capacity = 2 * list->capacity + 64;
        list->steps = realloc(list->steps, list->capacity * sizeof *list->steps);
    }
    list->steps[list->count++] = step;
}

static bool is_earlier(const Step *a, const Step *b) { return a->at != b->at ? a->at < b->at : a->number < b->number; }

static void add_timer(Step *step) {
    push(&timers, step);
    size_t place = timers.count - 1;
    while (place > 0 && is_earlier(step, timers.steps[(place - 1) / 2])) {
        timers.steps[place] = timers.steps[(place - 1) / 2];
        place = (place - 1) / 2;
    }
    timers.steps[place] = step;
}

static Step *take_timer(void) {
    Step *first = timers.steps[0], *last = timers.steps[--timers.count];
    size_t place = 0;
    for (size_t child = 1; child < timers.count; child = 2 * place + 1) {
        if (child + 1 < timers.count && is_earlier(timers.steps[child + 1], timers.steps[child])) child++;
        if (!is_earlier(timers.steps[child], last)) break;
        timers.steps[place] = timers.steps[child];
        place = child;
    }
    timers.steps[place] = last;
    return first;
}

static void make_ready(Step *step) {
    SerialQueue *queue = step->queue;
    if (queue && queue->is_busy) {
        *(queue->first ? &queue->last->next_in_queue : &queue->first) = step;
        queue->last = step;
        return;
    }
    if (queue) queue->is_busy = true;
    push(&ready, step);
}

static void post(Step value) {
    Step *step = malloc(sizeof *step);
    *step = value;
    step->number = ++step_count;
    if (step->at > now) add_timer(step);
    else make_ready(step);
}

static void resume_at(Thread *thread, int64_t at) { post((Step){.at = at, .thread = thread, .wait = thread->wait}); }

static Step *choose_step(void) {
    while (true) {
        if (ready.count == 0 && timers.count == 0) {
            fputs("Deadlock: every thread is blocked, and no timer is pending.\n", stderr);
            abort();
        }
        if (ready.count == 0 && timers.steps[0]->at > now) now = timers.steps[0]->at;
        while (timers.count > 0 && timers.steps[0]->at <= now) make_ready(take_timer());
        if (ready.count == 0) continue;
        size_t place = next_random() % ready.count;
        Step *step = ready.steps[place];
        ready.steps[place] = ready.steps[--ready.count];
        if (step->thread && step->wait != step->thread->wait) {
            free(step);
            continue;
        }
        if (step->thread) step->thread->wait++;
        now += STEP_NANOSECONDS;
        trace = (trace ^ step->number ^ (uint64_t)now) * 0x100000001b3;
        return step;
    }
}

static void run_job(Step *step) {
    step->job(step->context);
    SerialQueue *queue = step->queue;
    free(step);
    if (!queue) return;
    queue->is_busy = queue->first != NULL;
    if (!queue->first) return;
    push(&ready, queue->first);
    queue->first = queue->first->next_in_queue;
}

// MARK: Threads

// A thread is never freed, because the timeout of one of its earlier waits may still refer to it.
static Thread *new_thread(void) {
    Thread *thread = calloc(1, sizeof *thread);
    sem_init(&thread->baton, 0, 0);
    return thread;
}

static void await_baton(void) {
    while (sem_wait(&self->baton) != 0) continue;
}

/// A worker runs jobs until a blocked thread is next. A job that blocks keeps its worker, so their number varies.
static void *work(void *thread) {
    self = thread;
    while (true) {
        await_baton();
        Step *step = self->handed;
        for (; step->job; step = choose_step()) run_job(step);
        Thread *next = step->thread;
        free(step);
        self->next = idle_workers;
        idle_workers = self;
        sem_post(&next->baton);
    }
}

static Thread *take_worker(void) {
    Thread *worker = idle_workers;
    if (worker) {
        idle_workers = worker->next;
        return worker;
    }
    pthread_t identifier;
    worker = new_thread();
    if (REAL(pthread_create)(&identifier, NULL, work, worker) != 0) abort();
    return worker;
}

/// Gives the baton to the next step's thread; returns false if that is the calling thread.
static bool pass_baton(void) {
    Step *step = choose_step();
    Thread *next = step->job ? take_worker() : step->thread;
    if (step->job) next->handed = step;
    else free(step);
    if (next == self) return false;
    sem_post(&next->baton);
    return true;
}

void block(const void *address, int64_t deadline) {
    if (deadline != FOREVER) resume_at(self, deadline);
    if (address) {
        self->awaited = address;
        self->next = waiting_threads;
        waiting_threads = self;
    }
    if (pass_baton()) await_baton();
    if (!address) return;
    Thread **link = &waiting_threads;
    while (*link != self) link = &(*link)->next;
    *link = self->next;
}

void wake(const void *address) {
    for (Thread *thread = waiting_threads; thread; thread = thread->next) {
        if (thread->awaited == address) resume_at(thread, now);
    }
}

Thread *admit_thread(void) {
    Thread *thread = new_thread();
    resume_at(thread, now);
    return thread;
}

void enter_thread(Thread *thread) {
    self = thread;
    await_baton();
}

void leave_thread(void) {
    pass_baton();
    self = NULL;
}

// MARK: The interface

SerialQueue *new_serial_queue(void) { return calloc(1, sizeof(SerialQueue)); }

void post_job(int64_t at, SerialQueue *queue, void (*job)(void *), void *context) {
    post((Step){.at = at, .job = job, .context = context, .queue = queue});
}

void scheduler_start(uint64_t seed) {
    // Neighbouring seeds must not give the same sequence with an offset.
    random_state = seed;
    random_state = next_random();
    self = new_thread();
}

void scheduler_run(void) {
    while (true) block(NULL, FOREVER);
}

void scheduler_post(int64_t delay, void (*job)(void *), void *context) { post_job(now + delay, NULL, job, context); }
int64_t scheduler_now(void) { return now; }
uint64_t scheduler_trace(void) { return trace; }
