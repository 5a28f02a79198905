// Tests that libholdfast does no harm to its host. CLibraryTests runs each scenario in an empty directory.
//
//   guest SCENARIO   runs one of the scenarios that main lists, and exits with 0 if it passes
//
// Each scenario forces the order of events that is harmful, so none depends on the speed of the machine.

#define _GNU_SOURCE
#include "host.h"

#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>

enum { DESCRIPTORS_MAX = 256 };

static const char *const eu[] = {"eu"};
static const holdfast_write blue = {.key = "k", .key_size = 1, .value = "blue", .value_size = 4};
static host member;

static size_t count_paths(const char *pattern) {
    glob_t found;
    if (glob(pattern, 0, NULL, &found) != 0) return 0;
    size_t count = found.gl_pathc;
    globfree(&found);
    return count;
}

// Whether the descriptor is open, and its link in /proc begins with `kind`.
static bool is_kind(int descriptor, const char *kind) {
    char path[64], target[64] = "";
    snprintf(path, sizeof path, "/proc/self/fd/%d", descriptor);
    return readlink(path, target, sizeof target - 1) > 0 && strncmp(target, kind, strlen(kind)) == 0;
}

static void await_success(pid_t child) {
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
}

// ---- A shortage of descriptors

// libdispatch sizes its thread pool when it is loaded, so the program must start again to get a pool of one thread.
static void restart_on_one_processor(void) {
    cpu_set_t processors;
    CHECK(sched_getaffinity(0, sizeof processors, &processors) == 0);
    if (CPU_COUNT(&processors) == 1) return;
    CPU_ZERO(&processors);
    CPU_SET(sched_getcpu(), &processors);
    CHECK(sched_setaffinity(0, sizeof processors, &processors) == 0);
    CHECK(execl("/proc/self/exe", "guest", "shortage", (char *)NULL) == 0);
}

static atomic_bool is_worker_blocked;

// A worker of the pool logs this line.
static void block_at_election(uintptr_t context, int level, const char *line) {
    static atomic_flag has_blocked = ATOMIC_FLAG_INIT;
    log_line(context, level, line);
    if (!strstr(line, "This replica leads") || atomic_flag_test_and_set(&has_blocked)) return;
    is_worker_blocked = true;
    AWAIT(!is_worker_blocked);
}

static void survives_a_shortage_of_descriptors(void) {
    restart_on_one_processor();
    CHECK(setrlimit(RLIMIT_NOFILE, &(struct rlimit){DESCRIPTORS_MAX, DESCRIPTORS_MAX}) == 0);
    const char *options = TEXT({"path":"state","cluster":"test","name":"n1"});
    pthread_mutex_init(&member.lock, NULL);
    OK(holdfast_open(options, block_at_election, (uintptr_t)&member, &member.plug));
    OK(holdfast_connect(member.plug, propose, is_leading, (uintptr_t)&member));
    AWAIT(is_worker_blocked);

    int taken[DESCRIPTORS_MAX], count = 0;
    while ((taken[count] = open("/dev/null", O_RDONLY)) >= 0) count++;
    CHECK(errno == EMFILE);
    // This call needs another worker. libdispatch adds one only after it has tried to open the blocked worker's status
    // in /proc, and it traps if that fails.
    holdfast_free(holdfast_call(member.plug, "member {}", NULL));
    is_worker_blocked = false;
    holdfast_plug *second;
    holdfast_error *refusal = holdfast_open(TEXT({"path":"second","cluster":"c","name":"n"}), NULL, 0, &second);
    CHECK(refusal && strstr(refusal->message, strerror(EMFILE)));
    holdfast_free(refusal);

    while (count > 0) close(taken[--count]);
    deploy(&member);
    commit(&member, blue, eu, 1);
    CHECK(answers(&member, "health {}", TEXT("entries":1)));
    stop(&member);
}

// ---- Connections to a receiver

// Starts a delivery to a receiver that never responds, and returns when its first byte has arrived.
static void begin_delivery(const char *scheme) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    CHECK(bind(listener, (struct sockaddr *)&address, size) == 0 && listen(listener, 8) == 0);
    CHECK(getsockname(listener, (struct sockaddr *)&address, &size) == 0);
    char sinks[128], first;
    snprintf(sinks, sizeof sinks, TEXT(,"sinks":{"eu":"%s://127.0.0.1:%d/"}), scheme, ntohs(address.sin_port));
    start(&member, "state", sinks);
    deploy(&member);
    commit(&member, blue, eu, 1);
    CHECK(read(accept4(listener, NULL, NULL, SOCK_CLOEXEC), &first, 1) == 1);
}

static atomic_bool has_used_curl, is_openssl_gone;

// Wraps libcurl's function. A transfer beside OpenSSL's exit handler crashes only sometimes, but this always notices.
int curl_multi_perform(void *multi, int *running) {
    CHECK(!is_openssl_gone);
    has_used_curl = true;
    int (*perform)(void *, int *);
    *(void **)&perform = dlsym(RTLD_NEXT, "curl_multi_perform");
    return perform(multi, running);
}

static void stop_after_openssl(void) {
    is_openssl_gone = true;
    stop(&member);
}

static void exits_during_a_tls_handshake(void) {
    // Exit handlers run in reverse order, so this one aborts the handshake after OpenSSL has freed its state.
    atexit(stop_after_openssl);
    begin_delivery("https");
    CHECK(has_used_curl);
}

static void children_inherit_no_descriptor(void) {
    for (int descriptor = 3; descriptor < DESCRIPTORS_MAX; descriptor++) fcntl(descriptor, F_SETFD, FD_CLOEXEC);
    begin_delivery("http");
    for (int descriptor = 3; descriptor < DESCRIPTORS_MAX; descriptor++) {
        // libcurl wakes its thread through a pair of unnamed sockets, to which its API gives no access.
        struct sockaddr name;
        socklen_t size = sizeof name;
        if (getsockname(descriptor, &name, &size) == 0 && size == sizeof name.sa_family) continue;
        // A closed descriptor gives -1, which has every flag.
        CHECK(fcntl(descriptor, F_GETFD) & FD_CLOEXEC);
    }
    stop(&member);
}

// ---- Files

static void keeps_the_hosts_files(void) {
    CHECK(system("for name in store-1 store-7 store-old scratch-1 scratch-fetched holdfast-scratch-1; do "
                 "mkdir -p state/$name && echo rows >state/$name/host.sst || exit; done") == 0);
    start(&member, "state", "");
    deploy(&member);
    // A restore replaces the store, and removes the old one.
    OK(holdfast_snapshot(member.plug, "state/snapshot"));
    OK(holdfast_copy_for_rollback("state/snapshot", "state/rollback", 1));
    OK(holdfast_restore(member.plug, "state/rollback"));
    stop(&member);
    CHECK(count_paths("state/*/data.mdb") == 1);
    CHECK(system("cp -a state/$(cat state/CURRENT) state/store-20270104") == 0);
    static host restarted;
    start(&restarted, "state", "");
    stop(&restarted);
    CHECK(count_paths("state/*/host.sst") == 6);
    CHECK(count_paths("state/*/data.mdb") == 2);
}

static _Thread_local bool waits_for_slow_disk;

// Replaces the C library's function, because the exit handler would give up on the disk of a busy machine.
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    return waits_for_slow_disk ? sem_wait(semaphore) : sem_clockwait(semaphore, CLOCK_REALTIME, deadline);
}

static void syncs_at_an_exit(void) {
    enum { INDEX = 1000 };
    pid_t child = fork();
    if (child == 0) {
        start(&member, "state", "");
        OK(holdfast_apply_append(member.plug, INDEX, 0, &blue, 1, eu, 1));
        waits_for_slow_disk = true;
        exit(0);
    }
    await_success(child);
    start(&member, "state", "");
    CHECK(member.index == INDEX);
    stop(&member);
}

static void call_after_exit_handlers(void) {
    // This call logs an error before it returns, and a callback would fail the test.
    member.is_closed = true;
    const char *const invalid[] = {"no region"};
    OK(holdfast_apply_append(member.plug, ++member.index, 0, &blue, 1, invalid, 1));
    // A request needs proposals.
    member.is_closed = false;
    deploy(&member);
}

static void runs_no_callback_at_an_exit(void) {
    // This handler runs after those that holdfast_open registers.
    atexit(call_after_exit_handlers);
    start(&member, "state", "");
}

// Replaces the C library's function, to kill the process just before a snapshot gets its name.
int rename(const char *from, const char *to) {
    const char *name = strrchr(to, '/');
    if (name && strcmp(name, "/killed") == 0) raise(SIGKILL);
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}

static void removes_a_killed_snapshot(void) {
    CHECK(mkdir("snapshots", 0700) == 0);
    pid_t child = fork();
    if (child == 0) {
        start(&member, "state", "");
        deploy(&member);
        OK(holdfast_snapshot(member.plug, "snapshots/killed"));
        _exit(0);
    }
    int status;
    CHECK(waitpid(child, &status, 0) == child && WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
    CHECK(count_paths("snapshots/*") == 1);
    start(&member, "state", "");
    OK(holdfast_snapshot(member.plug, "snapshots/next"));
    CHECK(count_paths("snapshots/*") == 1 && access("snapshots/next", F_OK) == 0);
    stop(&member);
}

static int count_inotify_instances(void) {
    int count = 0;
    for (int descriptor = 0; descriptor < DESCRIPTORS_MAX; descriptor++) {
        count += is_kind(descriptor, "anon_inode:inotify");
    }
    return count;
}

static void members_share_an_inotify_instance(void) {
    static host members[2];
    const char *const paths[] = {"a", "b"};
    for (int i = 0; i < 2; i++) {
        start(&members[i], paths[i], "");
        deploy(&members[i]);
        // A store begins to watch its files after a few syncs.
        for (int round = 0; round < 8; round++) commit(&members[i], blue, eu, 1);
    }
    CHECK(count_inotify_instances() == 1);
    for (int i = 0; i < 2; i++) stop(&members[i]);
    CHECK(count_inotify_instances() == 0);
}

// ---- Forks

static _Thread_local bool starts_rival;
static pthread_t rival;
static atomic_int rival_id;

static void *ask_for_version(void *unused) {
    rival_id = gettid();
    CHECK(holdfast_version());
    return unused;
}

static bool is_asleep(int thread) {
    char path[64], state;
    snprintf(path, sizeof path, "/proc/self/task/%d/stat", thread);
    FILE *status = fopen(path, "r");
    CHECK(status && fscanf(status, "%*d %*s %c", &state) == 1 && fclose(status) == 0);
    return state == 'S';
}

// Replaces the C library's function. The first holdfast_version calls it under a lock of Swift's runtime, for which
// this makes another thread wait.
char *strdup(const char *text) {
    if (starts_rival) {
        CHECK(pthread_create(&rival, NULL, ask_for_version, NULL) == 0);
        AWAIT(rival_id && is_asleep(rival_id));
    }
    return strndup(text, strlen(text));
}

static void works_in_a_daemon(void) {
    pid_t child = fork();
    if (child == 0) {
        starts_rival = true;
        CHECK(holdfast_version());
        starts_rival = false;
        CHECK(rival_id && pthread_join(rival, NULL) == 0);
        start(&member, "state", "");
        deploy(&member);
        commit(&member, blue, eu, 1);
        CHECK(answers(&member, "health {}", TEXT("entries":1)));
        stop(&member);
        exit(0);
    }
    await_success(child);
}

static void refuses_later_children(void) {
    start(&member, "state", "");
    // The member's threads are still starting, and so often hold locks of Swift's runtime.
    for (int round = 0; round < 20; round++) {
        pid_t child = fork();
        if (child == 0) {
            holdfast_plug *second = member.plug;
            FAILS("forkedChild", holdfast_apply_append(member.plug, 100, 0, &blue, 1, eu, 1));
            FAILS("forkedChild", holdfast_call(member.plug, "health {}", NULL));
            FAILS("forkedChild", holdfast_open(TEXT({"path":"second","cluster":"c","name":"n"}), NULL, 0, &second));
            CHECK(!second);
            holdfast_close(member.plug);
            exit(0);
        }
        await_success(child);
    }
    deploy(&member);
    commit(&member, blue, eu, 1);
    CHECK(answers(&member, "health {}", TEXT("entries":1)));
    CHECK(access("second", F_OK) != 0);
    stop(&member);
}

// A child closes its copies of the store's locks, and then gets the same numbers for files of its own.
static void keeps_the_files_of_a_grandchild(void) {
    enum { REUSED = 64 };
    start(&member, "state", "");
    pid_t child = fork();
    if (child == 0) {
        for (int descriptor = 0; descriptor < REUSED;) CHECK((descriptor = open("/dev/null", O_RDONLY)) >= 0);
        pid_t grandchild = fork();
        if (grandchild == 0) {
            for (int descriptor = 0; descriptor < REUSED; descriptor++) CHECK(fcntl(descriptor, F_GETFD) >= 0);
            _exit(0);
        }
        await_success(grandchild);
        _exit(0);
    }
    await_success(child);
    stop(&member);
}

int main(int count, char **arguments) {
    const struct {
        const char *name;
        void (*run)(void);
    } scenarios[] = {
        {"shortage", survives_a_shortage_of_descriptors},
        {"exit", exits_during_a_tls_handshake},
        {"children", children_inherit_no_descriptor},
        {"files", keeps_the_hosts_files},
        {"sync", syncs_at_an_exit},
        {"callbacks", runs_no_callback_at_an_exit},
        {"snapshot", removes_a_killed_snapshot},
        {"inotify", members_share_an_inotify_instance},
        {"daemon", works_in_a_daemon},
        {"fork", refuses_later_children},
        {"grandchild", keeps_the_files_of_a_grandchild},
    };
    CHECK(count == 2);
    for (size_t i = 0; i < sizeof scenarios / sizeof *scenarios; i++) {
        if (strcmp(arguments[1], scenarios[i].name) != 0) continue;
        scenarios[i].run();
        return 0;
    }
    fail(__FILE__, __LINE__, "there is no such scenario");
}
