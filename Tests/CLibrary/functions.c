// Tests each function of libholdfast. CLibraryTests runs this under LeakSanitizer, in an empty directory.
//
//   functions URL    runs the tests, with a receiver at that URL, and prints the library's version
//   functions leak   does not release its errors, to show that the leak checker works

#include "host.h"

#include <signal.h>
#include <syslog.h>

static const char *const eu[] = {"eu"};
static const holdfast_write blue = {.key = "k", .key_size = 1, .value = "blue", .value_size = 4};
static const char *const batch = TEXT(batch {"region":"eu"});

// Whether the member's metrics have this line, written as in a JSON string.
#define REPORTS(member, line) answers(member, "metrics {}", "\\n" line "\\n")

static void invalid_options_open_nothing(void) {
#define WITH(...) TEXT({"path":"never","cluster":"c","name":"n", __VA_ARGS__})
    const char *const invalid[] = {
        "{",
        "[]",
        TEXT({"path":"never","cluster":"c"}),
        TEXT({"path":"","cluster":"c","name":"n"}),
        TEXT({"path":"never","cluster":"","name":"n"}),
        TEXT({"path":"never","cluster":"c","name":"n 1"}),
        WITH("sink":{}),
        WITH("logLevel":"loud"),
        WITH("heartbeat":true),
        WITH("sinks":{"e u":"http://127.0.0.1"}),
        WITH("sinks":{"eu":"no URL"}),
        WITH("sinks":{"eu":{}}),
        WITH("sinks":{"eu":{"url":"http://127.0.0.1","token":"t"}}),
        WITH("sinks":{"eu":{"url":"https://127.0.0.1","authority":"missing.pem"}}),
    };
    holdfast_plug *plug;
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        plug = (holdfast_plug *)&plug;
        FAILS("invalidConfiguration", holdfast_open(invalid[i], NULL, 0, &plug));
        CHECK(plug == NULL);
    }
    INVALID(holdfast_open(NULL, NULL, 0, &plug));
    INVALID(holdfast_open(WITH("sinks":{}), NULL, 0, NULL));
    CHECK(access("never", F_OK) != 0);
}

static void each_call_fails(holdfast_plug *plug, const char *code) {
    char *response = "";
    FAILS(code, holdfast_connect(plug, propose, NULL, 0));
    FAILS(code, holdfast_apply(plug, 1, NULL, 0));
    FAILS(code, holdfast_check_append(plug, &blue, 1, eu, 1, NULL));
    FAILS(code, holdfast_apply_append(plug, 1, 0, &blue, 1, eu, 1));
    FAILS(code, holdfast_begin_write(plug, NULL));
    holdfast_end_write(plug);
    FAILS(code, holdfast_sync(plug, NULL));
    FAILS(code, holdfast_snapshot(plug, "file"));
    FAILS(code, holdfast_restore(plug, "file"));
    FAILS(code, holdfast_call(plug, "health {}", &response));
    CHECK(response == NULL);
    holdfast_close(plug);
}

static void invalid_arguments_change_nothing(void) {
    static host member;
    start(&member, "arguments", "");
    holdfast_plug *plug = member.plug, *second;
    FAILS("alreadyOpen", holdfast_open(TEXT({"path":"arguments","cluster":"test","name":"n1"}), NULL, 0, &second));
    INVALID(holdfast_connect(plug, NULL, NULL, 0));
    OK(holdfast_apply(plug, 0, NULL, 0));
    OK(holdfast_apply_append(plug, 0, 0, NULL, 0, eu, 1));
    INVALID(holdfast_apply(plug, 0, "x", 1));
    INVALID(holdfast_apply(plug, 1, NULL, 1));
    INVALID(holdfast_apply(plug, 1, "x", SIZE_MAX));
    const holdfast_write invalid[] = {{.key_size = 1}, {.value_size = 1}, {.clock_size = 1}, {.kind = 2}, {.flags = 1}};
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        INVALID(holdfast_check_append(plug, &invalid[i], 1, eu, 1, NULL));
        INVALID(holdfast_apply_append(plug, 1, 0, &invalid[i], 1, eu, 1));
    }
    INVALID(holdfast_apply_append(plug, 0, 0, &blue, 1, eu, 1));
    INVALID(holdfast_apply_append(plug, 1, 0, NULL, 1, eu, 1));
    INVALID(holdfast_apply_append(plug, 1, 0, &blue, 1, NULL, 1));
    FAILS("notConfigured", holdfast_check_append(plug, &blue, 1, eu, 1, NULL));
    const char *const texts[] = {NULL, "", "\xff"};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        INVALID(holdfast_snapshot(plug, texts[i]));
        INVALID(holdfast_restore(plug, texts[i]));
        INVALID(holdfast_copy_for_rollback(texts[i], "copy", 1));
        INVALID(holdfast_copy_for_rollback("file", texts[i], 1));
        INVALID(holdfast_call(plug, texts[i], NULL));
    }
    holdfast_error *error = holdfast_restore(plug, "absent.snapshot");
    CHECK(error && strstr(error->message, "absent.snapshot"));
    FAILS("notFound", error);
    INVALID(holdfast_call(plug, "health {", NULL));
    INVALID(holdfast_call(plug, TEXT(batch {"region":"eu","interrupt":true}), NULL));
    FAILS("unknownCommand", holdfast_call(plug, "dance {}", NULL));
    OK(holdfast_sync(plug, &member.index));
    CHECK(member.index == 0);
    stop(&member);
    each_call_fails(plug, "closed");
    each_call_fails(NULL, "malformedRequest");
    FAILS("logWentBack", holdfast_open(TEXT({"path":"arguments","cluster":"other","name":"n1"}), NULL, 0, &second));
}

static void committed_writes_are_queued(void) {
    static host member = {.awaited_line = "'e u'"};
    start(&member, "appends", "");
    deploy(&member);
    int64_t time_ms = 0;
    OK(holdfast_check_append(member.plug, &blue, 1, eu, 1, &time_ms));
    CHECK(time_ms > 0);
    static const char long_key[65536];
    holdfast_write large = {.key = long_key, .key_size = sizeof long_key};
    FAILS("tooLarge", holdfast_check_append(member.plug, &large, 1, eu, 1, NULL));

    const char *const regions[] = {"e u", "eu", NULL};
    FAILS("unknownRegion", holdfast_check_append(member.plug, &blue, 1, regions, 3, NULL));
    commit(&member, blue, regions, 3);
    CHECK(answers(&member, batch, TEXT("valueBase64":"Ymx1ZQ==")) && !answers(&member, batch, TEXT("timestampMs":0)));
    CHECK(answers(&member, "health {}", "invalid-region-name") && member.awaited_level == LOG_ERR);

    OK(holdfast_call(member.plug, TEXT(set-limits {"region":"eu","entries":1}), NULL));
    FAILS("full", holdfast_check_append(member.plug, &blue, 1, eu, 1, NULL));
    commit(&member, (holdfast_write){"a\0b", 3, NULL, 0, "v", 1, 77, HOLDFAST_DELETE, 0}, eu, 1);
    CHECK(answers(&member, batch, "a\\u0000b") && answers(&member, batch, TEXT("clockBase64":"dg==")));
    CHECK(answers(&member, batch, TEXT("kind":"delete")) && answers(&member, batch, TEXT("timestampMs":77)));
    CHECK(answers(&member, TEXT(ack {"region":"eu","through":2}), TEXT("acknowledged":2)));
    AWAIT(access("appends/control.sock", F_OK) == 0);
    stop(&member);
    CHECK(access("appends/control.sock", F_OK) != 0);
}

static void a_restarted_member_admits_writes_once_it_has_a_session(void) {
    static host first, restarted[3];
    start(&first, "sessions", "");
    deploy(&first);
    stop(&first);
    for (int way = 0; way < 3; way++) {
        host *member = &restarted[way];
        start(member, "sessions", "");
        member->outcome = HOLDFAST_NOT_PROPOSED;
        OK(holdfast_connect(member->plug, propose, is_leading, (uintptr_t)member));
        AWAIT(member->proposals >= 3);
        FAILS("logUnavailable", holdfast_check_append(member->plug, &blue, 1, eu, 1, NULL));
        member->outcome = HOLDFAST_COMMITTED;
        if (way == 0) deploy(member);
        if (way == 1) OK(holdfast_call(member->plug, "look {}", NULL));
        for (holdfast_error *error; way == 2 && (error = holdfast_check_append(member->plug, &blue, 1, eu, 1, NULL));) {
            FAILS("logUnavailable", error);
            usleep(1000);
        }
        OK(holdfast_check_append(member->plug, &blue, 1, eu, 1, NULL));
        stop(member);
    }
}

static void snapshots_carry_the_queues(void) {
    static host source, target, restarted;
    start(&source, "source", "");
    deploy(&source);
    commit(&source, blue, eu, 1);
    OK(holdfast_snapshot(source.plug, "snapshot"));
    stop(&source);

    start(&target, "target", "");
    OK(holdfast_restore(target.plug, "snapshot"));
    CHECK(answers(&target, batch, "Ymx1ZQ=="));
    OK(holdfast_apply(target.plug, 1000000, NULL, 0));
    OK(holdfast_sync(target.plug, NULL));
    stop(&target);

    start(&restarted, "target", "");
    CHECK(restarted.index == 1000000);
    OK(holdfast_copy_for_rollback("snapshot", "rollback", 41));
    FAILS("alreadyExists", holdfast_copy_for_rollback("snapshot", "rollback", 41));
    OK(holdfast_restore(restarted.plug, "rollback"));
    CHECK(answers(&restarted, "health {}", TEXT("epoch":42)));
    stop(&restarted);
}

static void a_foreign_entry_stops_the_member(void) {
    static host member;
    start(&member, "foreign", "");
    holdfast_free(holdfast_apply(member.plug, 1, "set x", 5));
    AWAIT(answers(&member, "member {}", TEXT("failure":)));
    FAILS("unknownCommand", holdfast_apply(member.plug, 2, NULL, 0));
    FAILS("unknownCommand", holdfast_apply_append(member.plug, 3, 0, &blue, 1, eu, 1));
    FAILS("unknownCommand", holdfast_snapshot(member.plug, "refused"));
    CHECK(REPORTS(&member, "holdfast_replica_stopped 1") && !answers(&member, "metrics {}", "holdfast_queue_entries"));
    stop(&member);
    CHECK(access("foreign/REPLICA_STOPPED", F_OK) == 0);
}

static void each_member_has_its_own_metrics(void) {
    static host busy, idle;
    start(&busy, "busy", "");
    start(&idle, "idle", "");
    CHECK(REPORTS(&idle, "holdfast_replica_stopped 0"));
    deploy(&busy);
    deploy(&idle);
    const char *const regions[] = {"eu", "europe"};
    commit(&busy, blue, regions, 2);
    CHECK(REPORTS(&busy, "holdfast_queue_entries{region=\\\"eu\\\"} 1"));
    CHECK(REPORTS(&idle, "holdfast_queue_entries{region=\\\"eu\\\"} 0"));
    CHECK(REPORTS(&busy, "holdfast_unqueued_writes 1") && REPORTS(&idle, "holdfast_unqueued_writes 0"));
    // The process counts these bytes, whereas the figures above are read from the store.
    CHECK(REPORTS(&busy, "holdfast_accepted_bytes_total{region=\\\"eu\\\"} 5"));
    CHECK(!REPORTS(&idle, "holdfast_accepted_bytes_total{region=\\\"eu\\\"} 5"));
    stop(&busy);
    stop(&idle);
}

static void the_leader_delivers(const char *url) {
    static host member = {.awaited_line = "This replica leads"};
    char more[512];
    snprintf(more, sizeof more, TEXT(,"heartbeat":"us","sinks":{"eu":{"url":"%s","headers":{"X-Token":"t0"}}}), url);
    start(&member, "leader", more);
    deploy(&member);
    FAILS("replayerActive", holdfast_call(member.plug, batch, NULL));
    commit(&member, blue, eu, 1);
    AWAIT(!answers(&member, "health {}", TEXT("entries":1)));
    CHECK(member.awaited_level == LOG_INFO);
    // Only a heartbeat can revive a failed region that has no sink.
    OK(holdfast_call(member.plug, TEXT(fail {"region":"us"}), NULL));
    AWAIT(answers(&member, "health {}", TEXT("state":"recovering")));
    stop(&member);
}

// test_outbox.py has the cases with a controller that responds.
static void no_write_begins_without_a_lease(void) {
    host plain = {0}, outbox = {0};
    start(&plain, "plain", "");
    INVALID(holdfast_begin_write(plain.plug, NULL));
    holdfast_end_write(plain.plug);
    stop(&plain);

    start(&outbox, "outbox", TEXT(,"controller":{"url":"http://127.0.0.1:1","region":"us"}));
    deploy(&outbox);
    AWAIT(answers(&outbox, "health {}", "did not respond"));
    uint64_t epoch = 7;
    FAILS("notLeader", holdfast_begin_write(outbox.plug, &epoch));
    CHECK(epoch == 7);
    stop(&outbox);
}

static atomic_int batches;

static void *consume(void *plug) {
    holdfast_error *error = holdfast_call(plug, batch, NULL);
    batches++;
    while (!error) error = holdfast_call(plug, TEXT(batch {"region":"eu","waitMs":60000}), NULL);
    FAILS("closed", error);
    return NULL;
}

static void *pause_region(void *plug) { return holdfast_call(plug, TEXT(pause {"region":"eu"}), NULL); }

static void failed_proposals_are_retried(void) {
    static host member;
    start(&member, "retries", "");
    deploy(&member);
    const int outcomes[] = {HOLDFAST_NOT_PROPOSED, HOLDFAST_OUTCOME_UNKNOWN, 99};
    for (size_t i = 0; i < sizeof outcomes / sizeof *outcomes; i++) {
        member.outcome = outcomes[i];
        member.proposals = 0;
        pthread_t thread;
        CHECK(pthread_create(&thread, NULL, pause_region, member.plug) == 0);
        AWAIT(member.proposals >= 3);
        member.outcome = HOLDFAST_COMMITTED;
        void *error;
        pthread_join(thread, &error);
        OK(error);
    }
    stop(&member);
}

static void closing_ends_waiting_calls_and_tickets(void) {
    static host member;
    start(&member, "closing", "");
    deploy(&member);
    pthread_t consumers[4], proposer;
    for (int i = 0; i < 4; i++) CHECK(pthread_create(&consumers[i], NULL, consume, member.plug) == 0);
    AWAIT(batches == 4);
    member.outcome = IGNORE;
    member.proposals = 0;
    CHECK(pthread_create(&proposer, NULL, pause_region, member.plug) == 0);
    AWAIT(member.proposals > 0);
    // Fail before the consumers' waits would end by themselves.
    alarm(50);
    stop(&member);
    for (int i = 0; i < 4; i++) pthread_join(consumers[i], NULL);
    alarm(0);
    void *error;
    pthread_join(proposer, &error);
    CHECK(error != NULL);
    holdfast_free(error);
    holdfast_proposed(member.ticket, HOLDFAST_COMMITTED, NULL);
    holdfast_proposed(member.ticket, HOLDFAST_NOT_PROPOSED, "again");
    holdfast_proposed(UINT64_MAX, HOLDFAST_COMMITTED, NULL);
}

static void the_default_log_survives_a_closed_pipe(void) {
    int ends[2], saved = dup(STDERR_FILENO);
    CHECK(pipe(ends) == 0 && dup2(ends[1], STDERR_FILENO) >= 0);
    const char *const invalid[] = {""};
    for (int round = 1; round <= 2; round++) {
        holdfast_plug *plug;
        OK(holdfast_open(TEXT({"path":"pipe","cluster":"c","name":"n","logLevel":"error"}), NULL, 0, &plug));
        OK(holdfast_apply_append(plug, round, 0, &blue, 1, invalid, 1));
        holdfast_close(plug);
        char start[16] = "";
        if (round == 1) CHECK(read(ends[0], start, 15) > 0 && !strcmp(start, "holdfast error:") && !close(ends[0]));
    }
    dup2(saved, STDERR_FILENO);
}

static void no_signal_has_a_handler(void) {
    for (int number = 1; number < NSIG; number++) {
        struct sigaction action;
        if (sigaction(number, NULL, &action) != 0) continue;
        // A process inherits ignored signals.
        CHECK(action.sa_handler == SIG_DFL || (action.sa_handler == SIG_IGN && number != SIGPIPE));
    }
}

// A Swift object points to the side table of its weak references with shifted bits, which LeakSanitizer cannot follow.
// It would report the table of an object that another thread is about to release when the process exits. If the object
// or the holder of a weak reference leaks, that is still reported.
const char *__lsan_default_suppressions(void) { return "leak:formWeakReference"; }

int main(int count, char **arguments) {
    CHECK(count == 2);
    if (strcmp(arguments[1], "leak") == 0) {
        // The stack may still point to the last error.
        for (int i = 0; i < 10; i++) holdfast_sync(NULL, NULL);
        return 0;
    }
    sigset_t none;
    sigemptyset(&none);
    pthread_sigmask(SIG_SETMASK, &none, NULL);
    signal(SIGPIPE, SIG_DFL);

    invalid_options_open_nothing();
    invalid_arguments_change_nothing();
    committed_writes_are_queued();
    a_restarted_member_admits_writes_once_it_has_a_session();
    snapshots_carry_the_queues();
    a_foreign_entry_stops_the_member();
    each_member_has_its_own_metrics();
    the_leader_delivers(arguments[1]);
    no_write_begins_without_a_lease();
    failed_proposals_are_retried();
    closing_ends_waiting_calls_and_tickets();
    the_default_log_survives_a_closed_pipe();
    no_signal_has_a_handler();
    puts(holdfast_version());
    return 0;
}
