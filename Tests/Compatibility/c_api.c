// What the releases of libholdfast have promised. This file stops compiling if holdfast.h changes a declaration, and
// the program fails if the library has lost an option. Add to it at each release, and never change what it has.

#include <errno.h>
#include <holdfast.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// Unlike a second declaration, this also fails if the header no longer has the name.
#define HAS_TYPE(name, ...) \
    _Static_assert(__builtin_types_compatible_p(__typeof__(name), __VA_ARGS__), "the type of " #name " has changed")
#define HAS_VALUE(name, value) _Static_assert(name == value, "the value of " #name " has changed")
#define SAME_FIELD(type, field)                                                             \
    HAS_TYPE(&((holdfast_##type *)0)->field, __typeof__(&((released_##type *)0)->field));   \
    _Static_assert(offsetof(holdfast_##type, field) == offsetof(released_##type, field),    \
                   "the field " #field " has moved")

// ---- The declarations of 1.3.0

typedef struct {
    const char *code;
    const char *message;
    const char *json;
} released_error;

// The library allocates the errors, so their size may grow.
SAME_FIELD(error, code);
SAME_FIELD(error, message);
SAME_FIELD(error, json);

typedef struct {
    const void *key;
    size_t key_size;
    const void *value;
    size_t value_size;
    const void *clock;
    size_t clock_size;
    int64_t timestamp_ms;
    uint32_t kind;
    uint32_t flags;
} released_write;

// Programs pass arrays of writes, so their size is fixed.
HAS_VALUE(sizeof(holdfast_write), sizeof(released_write));
HAS_VALUE(_Alignof(holdfast_write), _Alignof(released_write));
SAME_FIELD(write, key);
SAME_FIELD(write, key_size);
SAME_FIELD(write, value);
SAME_FIELD(write, value_size);
SAME_FIELD(write, clock);
SAME_FIELD(write, clock_size);
SAME_FIELD(write, timestamp_ms);
SAME_FIELD(write, kind);
SAME_FIELD(write, flags);

HAS_VALUE(HOLDFAST_COMMITTED, 0);
HAS_VALUE(HOLDFAST_NOT_PROPOSED, 1);
HAS_VALUE(HOLDFAST_OUTCOME_UNKNOWN, 2);
HAS_VALUE(HOLDFAST_PUT, 0);
HAS_VALUE(HOLDFAST_DELETE, 1);

HAS_TYPE(holdfast_plug, struct holdfast_plug);
HAS_TYPE(holdfast_log_fn, void(uintptr_t, int, const char *));
HAS_TYPE(holdfast_propose_fn, void(uintptr_t, const void *, size_t, uint64_t));
HAS_TYPE(holdfast_is_leading_fn, bool(uintptr_t));

HAS_TYPE(holdfast_free, void(void *));
HAS_TYPE(holdfast_version, const char *(void));
HAS_TYPE(holdfast_open, holdfast_error *(const char *, holdfast_log_fn *, uintptr_t, holdfast_plug **));
HAS_TYPE(holdfast_close, void(holdfast_plug *));
HAS_TYPE(holdfast_connect,
         holdfast_error *(holdfast_plug *, holdfast_propose_fn *, holdfast_is_leading_fn *, uintptr_t));
HAS_TYPE(holdfast_proposed, void(uint64_t, int, const char *));
HAS_TYPE(holdfast_apply, holdfast_error *(holdfast_plug *, uint64_t, const void *, size_t));
HAS_TYPE(holdfast_check_append,
         holdfast_error *(holdfast_plug *, const holdfast_write *, size_t, const char *const *, size_t, int64_t *));
HAS_TYPE(holdfast_apply_append, holdfast_error *(holdfast_plug *, uint64_t, int64_t, const holdfast_write *, size_t,
                                                 const char *const *, size_t));
HAS_TYPE(holdfast_sync, holdfast_error *(holdfast_plug *, uint64_t *));
HAS_TYPE(holdfast_snapshot, holdfast_error *(holdfast_plug *, const char *));
HAS_TYPE(holdfast_restore, holdfast_error *(holdfast_plug *, const char *));
HAS_TYPE(holdfast_copy_for_rollback, holdfast_error *(const char *, const char *, uint64_t));
HAS_TYPE(holdfast_call, holdfast_error *(holdfast_plug *, const char *, char **));

// ---- The declarations of 1.5.0

HAS_TYPE(holdfast_begin_write, holdfast_error *(holdfast_plug *, uint64_t *));
HAS_TYPE(holdfast_end_write, void(holdfast_plug *));

// ---- The options of 1.3.0, and "controller" of 1.5.0

#define OPTIONS(...) "{\"path\":\"member\",\"cluster\":\"c\",\"name\":\"n\"," #__VA_ARGS__ "}"

// The member is never connected to an engine, so it sends nothing to the sinks or the controller.
static const char *const valid_options[] = {
    OPTIONS("heartbeat":"us"),
    OPTIONS("sinks":{"eu":"http://127.0.0.1","ap":{"url":"http://127.0.0.1","headers":{"X-Token":"t"}}}),
    OPTIONS("controller":{"url":"http://127.0.0.1","region":"us","headers":{"X-Token":"t"}}),
    OPTIONS("logLevel":"trace"),
    OPTIONS("logLevel":"debug"),
    OPTIONS("logLevel":"info"),
    OPTIONS("logLevel":"notice"),
    OPTIONS("logLevel":"warning"),
    OPTIONS("logLevel":"error"),
    OPTIONS("logLevel":"critical"),
};

// The system's error shows that the library has tried to read the file, and has not refused the key as unknown.
static const char *const options_with_missing_file[] = {
    OPTIONS("sinks":{"eu":{"url":"https://127.0.0.1","headers-file":"missing-file"}}),
    OPTIONS("sinks":{"eu":{"url":"https://127.0.0.1","authority":"missing-file"}}),
    OPTIONS("sinks":{"eu":{"url":"https://127.0.0.1","certificate":"missing-file"}}),
    OPTIONS("sinks":{"eu":{"url":"https://127.0.0.1","key":"missing-file"}}),
    OPTIONS("controller":{"url":"https://127.0.0.1","region":"us","headers-file":"missing-file"}),
};

// Exits unless opening fails with a message that contains `expected_error`, or succeeds if that is NULL.
static void check_open(const char *options, const char *expected_error) {
    holdfast_plug *plug;
    holdfast_error *error = holdfast_open(options, NULL, 0, &plug);
    bool is_expected = expected_error ? error && strstr(error->message, expected_error) : !error;
    if (!is_expected) {
        fprintf(stderr, "%s: %s\n", options, error ? error->message : "The file was not read.");
        exit(EXIT_FAILURE);
    }
    holdfast_free(error);
    holdfast_close(plug);
}

int main(void) {
    for (size_t i = 0; i < sizeof valid_options / sizeof *valid_options; i++) check_open(valid_options[i], NULL);
    for (size_t i = 0; i < sizeof options_with_missing_file / sizeof *options_with_missing_file; i++) {
        check_open(options_with_missing_file[i], strerror(ENOENT));
    }
    return EXIT_SUCCESS;
}
