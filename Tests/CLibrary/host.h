// A host for the tests: an engine with one member, which can also refuse or ignore proposals.

#include <holdfast.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : fail(__FILE__, __LINE__, #condition))
#define FAILS(code, call) expect(__FILE__, __LINE__, code, call)
#define OK(call) FAILS("", call)
#define INVALID(call) FAILS("malformedRequest", call)
// The suite's timeout ends a wait that would last for ever.
#define AWAIT(condition) while (!(condition)) usleep(1000)
// Writes JSON without escaping its quotes.
#define TEXT(...) #__VA_ARGS__

static void fail(const char *file, int line, const char *what) {
    printf("%s:%d: %s\n", file, line, what);
    fflush(stdout);
    _exit(1);
}

static void expect(const char *file, int line, const char *code, holdfast_error *error) {
    if (strcmp(error ? error->code : "", code) != 0) fail(file, line, error ? error->json : "there was no error");
    if (error) CHECK(error->message[0] != 0 && error->json[0] == '{' && strstr(error->json, code));
    holdfast_free(error);
}

typedef struct {
    holdfast_plug *plug;
    pthread_mutex_t lock;
    uint64_t index;
    atomic_int outcome; // Of the next proposals, or IGNORE.
    atomic_int proposals;
    _Atomic uint64_t ticket;
    const char *_Atomic awaited_line;
    atomic_int awaited_level; // 0 until the log has had that line.
    atomic_bool is_closed;
} host;

enum { IGNORE = -1 };

static void log_line(uintptr_t context, int level, const char *line) {
    host *self = (host *)context;
    CHECK(!self->is_closed && !strchr(line, '\n'));
    if (self->awaited_line && strstr(line, self->awaited_line)) self->awaited_level = level;
}

static void propose(uintptr_t context, const void *entry, size_t size, uint64_t ticket) {
    host *self = (host *)context;
    INVALID(holdfast_copy_for_rollback("a callback", "must not block", 1));
    int outcome = self->outcome;
    self->ticket = ticket;
    self->proposals++;
    if (outcome == HOLDFAST_COMMITTED) {
        pthread_mutex_lock(&self->lock);
        // This fails while the plug is closing.
        holdfast_free(holdfast_apply(self->plug, ++self->index, entry, size));
        pthread_mutex_unlock(&self->lock);
    }
    if (outcome != IGNORE) holdfast_proposed(ticket, outcome, outcome == HOLDFAST_NOT_PROPOSED ? "no quorum" : NULL);
    CHECK(!self->is_closed);
}

static bool is_leading(uintptr_t context) {
    CHECK(!((host *)context)->is_closed);
    return true;
}

// Opens the member in the directory `path`. `more` is empty, or a comma and further options.
static void start(host *self, const char *path, const char *more) {
    char options[1024];
    snprintf(options, sizeof options, TEXT({"path":"%s","cluster":"test","name":"n1" %s}), path, more);
    pthread_mutex_init(&self->lock, NULL);
    OK(holdfast_open(options, log_line, (uintptr_t)self, &self->plug));
    OK(holdfast_sync(self->plug, &self->index));
}

static void deploy(host *self) {
    OK(holdfast_connect(self->plug, propose, is_leading, (uintptr_t)self));
    OK(holdfast_call(self->plug, TEXT(create {"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}), NULL));
}

static void stop(host *self) {
    holdfast_close(self->plug);
    self->is_closed = true;
}

// Commits an entry of the application, and waits until it is applied.
static void commit(host *self, holdfast_write write, const char *const *regions, size_t count) {
    pthread_mutex_lock(&self->lock);
    OK(holdfast_apply_append(self->plug, ++self->index, 0, &write, 1, regions, count));
    pthread_mutex_unlock(&self->lock);
    OK(holdfast_sync(self->plug, NULL));
}

// Whether the response to a request contains `part`.
static bool answers(host *self, const char *request, const char *part) {
    char *response;
    OK(holdfast_call(self->plug, request, &response));
    CHECK(response[0] == '{' && response[strlen(response) - 1] == '\n');
    bool found = strstr(response, part) != NULL;
    holdfast_free(response);
    return found;
}
