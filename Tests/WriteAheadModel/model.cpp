// A model of the rules in the article "Write-ahead replication". The script `run` builds and starts it.
//
// It visits every reachable state of three regions and a store, breadth first, so each trace is a shortest one.
// From each state it also lets the system come to rest (`settle`), and checks the result (`check`).
//
// Most messages need no state, because the model allows more than a network can do:
//   - an entry that any store ever queued can arrive in any region at any later time, any number of times;
//   - so can a claim, in the region it was meant for;
//   - an append can arrive at the store at any later time, also after its transaction was rolled back;
//   - a transaction can roll back at any moment, which covers refusals, timeouts, crashes and failed commits;
//   - a lease never ends, which covers paused writers and any number of processes in a region.
// Answers to the store's sends arrive at once or are lost. With `slow`, one exchange at a time takes three steps.
// An `apply` that fails for a while is the same as a lost send.
// An entry's number in `State::entry` is its tag. Entry 0 and store ID 0 are those of an empty database.
//
// The searches have up to three writes and two failovers, or four writes in the long run.
//
// The model does not cover adding or removing regions, two stores that reset concurrently, a replicated store, the
// timing of leases, reads, PostgreSQL's locks, deferred constraints, lost connections, the comparison, expiry of
// request IDs, or upgrades. It checks liveness for only one fair schedule, and compares states by 64-bit fingerprints.

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <deque>
#include <string>
#include <vector>

using Byte = uint8_t;
using Set = uint8_t;
constexpr int regions = 3, capacity = 8, storeIDs = 7, lastRequest = 7;
constexpr int foreignID = 7, foreignIndex = 100;    // Those of a database from another deployment.
constexpr Set bit(int n) { return Set(1u << n); }

enum Finding {
    falseAlarm = 1,     // without any fault, a region is marked as needing a resync, or the store resets itself
    lost = 2,           // a request got success, and is not in the final log
    twice = 4,          // a request is in the log twice
    silent = 8,         // at rest, a region differs from the log and is not marked
    notResynced = 16,   // a region stays marked or different after a resync
    stuck = 32,         // nobody can write, although not all regions are marked, or after an operator's reset
    allMarked = 64,     // all regions are marked, so an operator must reset the store
    twoWriters = 128,   // the store accepted entries from a region that was not the primary
    stale = 256,        // a request can be answered from a database that lacks an earlier success
    race = 512,         // no violation: a rolled-back append has overtaken the next one, and the primary is behind
    refusalUndone = 1024,   // a request was refused, and is in the log although nobody submitted it again
    foreignWins = 2048,     // the log continues from the database of another deployment
};
const char *findingNames[] = {"FALSE-ALARM", "LOST", "TWICE", "SILENT", "NOT-RESYNCED", "STUCK", "ALL-MARKED",
                              "TWO-WRITERS", "STALE", "reached", "REFUSAL-UNDONE", "FOREIGN-WINS"};

// Each of these removes or changes one rule.
enum Change {
    noRequestCheck = 1 << 0, noHeadCheck = 1 << 1, noPrimaryCheck = 1 << 2, notToSender = 1 << 3,
    commitOnTimeout = 1 << 4, commitByIndex = 1 << 5, successAtAppend = 1 << 6, noEmptyAppend = 1 << 7,
    markOnRefusal = 1 << 8, noTags = 1 << 9, noGapCheck = 1 << 10, noProbe = 1 << 11, marksStay = 1 << 12,
    primaryStays = 1 << 13, promoteMarked = 1 << 14, copyAnyRegion = 1 << 15, noOlderCheck = 1 << 16,
    twoAnswers = 1 << 17, keepQueues = 1 << 18, noIDInSends = 1 << 19, noIDInAppends = 1 << 20,
    blindClaim = 1 << 21, claimWithoutLock = 1 << 22, noStoreID = noIDInSends | noIDInAppends,
    noFence = 1 << 23, noDeploymentID = 1 << 24,
};

struct Case {
    std::string name;
    int changes = 0, expected = 0;
    int writes = 2, failovers = 2, databaseFaults = 0, drops = 0, resets = 0, rollbacks = 0;
    bool slow = false, resyncs = false, fromNothing = false, oldStoresRun = false;
    bool refusals = false, foreign = false, markedQueuesDrop = false;
    bool hasFaults() const { return databaseFaults + drops + resets + rollbacks + foreign > 0; }
} now;
bool is(Change change) { return now.changes & change; }

// The last entry of a transaction stands for its append: it has the row's store ID, and the position it began at.
struct Entry { Byte parent, index, request, region, isLast, base, store; };
struct Database { Byte position, store, open, damaged; };       // `open`: the last entry of the open transaction.
struct Answer { Byte fits, position, store; };
struct Store {
    Byte hasHead, head, primary;
    Set everHead, everQueued, claims[regions];                  // `claims`: the IDs it has offered to replace.
};
enum Stage { idle, sent, answered };

struct State {
    Entry entry[capacity];
    Database db[regions];
    Store stores[storeIDs];                     // By store ID. The next line belongs to the current store.
    Byte id, marked, reported, report[regions], queue[regions];
    Byte slowStage, slowRegion, slowEntry, slowIsProbe;
    Answer slowAnswer;
    Byte entries, lastID, everPrimary, accepted, succeeded, sawTwoWriters;
    Byte writes, failovers, databaseFaults, drops, resets, rollbacks;
    Byte refused, fenced;                       // The refused requests, and the appends that have an old fence.
    Byte foreign;                               // The last entry of the foreign database, once there is one.
    Byte stopped, noted, resynced;              // 1 + the region in a resync, and the head that was noted for it.

    Store &store() { return stores[id]; }
    const Store &store() const { return stores[id]; }
    int index(int e) const { return entry[e].index; }
    bool same(int a, int b) const { return is(noTags) ? index(a) == index(b) : a == b; }
    Set chain(int e) const { Set all = 1; for (; e; e = entry[e].parent) all |= bit(e); return all; }
    bool runs(int r) const { return stopped != r + 1; }
    bool serves(int k) const { return stores[k].hasHead && (k == id || now.oldStoresRun); }
    int requests(int e) const {
        int all = 0;
        for (; e; e = entry[e].parent) all |= bit(entry[e].request);
        return all & ~1;
    }
    int add(int parent, int request, int region) {
        if (entries == capacity) { puts("too many entries"); exit(2); }
        entry[entries] = {Byte(parent), Byte(index(parent) + 1), Byte(request), Byte(region), 0, 0, 0};
        return entries++;
    }

    // The database.

    bool begin(int r, int first, int second = 0) {              // R2: one request, or two in one transaction.
        Database &d = db[r];
        if (d.open || !(everPrimary & bit(r))) return false;
        int e = d.position;
        for (int request : {first, second}) {
            if (!request) continue;
            if (refused & bit(request)) return false;
            if (requests(e) & bit(request) && !is(noRequestCheck)) return false;
            e = add(e, request, r);
        }
        entry[e].isLast = 1, entry[e].base = d.position, entry[e].store = d.store, d.open = e;
        return true;
    }
    bool commit(int r) {                                        // R4
        int e = db[r].open;
        bool seemsAccepted = is(commitOnTimeout) || (is(commitByIndex) && index(store().head) == index(e));
        if (!e || !(accepted & bit(e) || seemsAccepted)) return false;
        succeeded |= requests(e), db[r].position = e, db[r].open = 0;
        return true;
    }
    // R4: a transaction without entries answers its known request IDs and its refusals after an empty append.
    bool mayAnswer(int r) const {
        if (db[r].open || !runs(r)) return false;
        if (is(noEmptyAppend)) return everPrimary & bit(r);
        for (int k = 1; k <= lastID; k++) if (wouldAccept(k, r, db[r].store, db[r].position)) return true;
        return false;
    }
    // R10: `apply` fails for a request, and the append raises the fence. An open transaction sends its append again with
    // the new fence, unless it has a request whose caller has given up, as the earlier caller of this one must have.
    void refuse(int request) {
        refused |= bit(request);
        for (int e = 1; e < entries && !is(noFence); e++) {
            bool isResent = db[entry[e].region].open == e && !(requests(e) & bit(request));
            if (entry[e].isLast && !isResent) fenced |= bit(e);
        }
    }
    void answerClients() { for (int r = 0; r < regions; r++) if (mayAnswer(r)) succeeded |= requests(db[r].position); }
    bool receive(int r, int from, int e, bool isProbe) {        // R5
        Database &d = db[r];
        if (d.store != from && !is(noIDInSends)) return false;
        if (index(e) < index(d.position)) return true;
        if (index(e) == index(d.position)) return same(e, d.position);
        if (isProbe || (!same(entry[e].parent, d.position) && !is(noGapCheck))) return false;
        d.damaged |= entry[e].parent != d.position, d.position = e;
        return true;
    }
    void claim(int r, int from) {                               // R9
        if (db[r].store == foreignID && !is(noDeploymentID)) return;
        if (stores[from].claims[r] & bit(db[r].store) || is(blindClaim)) db[r].store = from;
    }
    Answer answer(int r, int e, bool isProbe) {
        bool fits = store().hasHead ? receive(r, id, e, isProbe) : (claim(r, id), true);
        return {fits, db[r].position, db[r].store};
    }

    // The store.

    bool wouldAccept(int k, int r, int rowID, int base) const { // R3
        return serves(k) && (rowID == k || is(noIDInAppends)) && (r == stores[k].primary || is(noPrimaryCheck))
            && (same(base, stores[k].head) || is(noHeadCheck));
    }
    bool append(int k, int e) {
        const Entry &last = entry[e];
        if (!wouldAccept(k, last.region, last.store, last.base) || stores[k].head == e || fenced & bit(e)) {
            if (is(markOnRefusal) && db[last.region].open == e && !(accepted & bit(e))) marked |= bit(last.region);
            return false;
        }
        Set batch = chain(e) & ~chain(last.base);
        sawTwoWriters |= last.region != stores[k].primary;
        stores[k].head = e, stores[k].everHead |= batch, stores[k].everQueued |= batch;
        if (k == id) for (int r = 0; r < regions; r++) if (r != last.region || !is(notToSender)) queue[r] |= batch;
        if (db[last.region].open == e) {
            accepted |= bit(e);
            if (is(successAtAppend)) succeeded |= requests(e);
        }
        return true;
    }
    void promote(int r) { store().primary = r, everPrimary |= bit(r); }     // R7
    void endExchange() { slowStage = slowRegion = slowEntry = slowIsProbe = 0; slowAnswer = {}; }
    void forgetReports() { reported = 0, memset(report, 0, sizeof report), endExchange(); }
    void reset() {                                              // R9
        if (lastID + 1 == storeIDs) { puts("too many stores"); exit(2); }
        if (!now.oldStoresRun) store().hasHead = store().head = store().primary = 0;
        id = ++lastID, marked = stopped = noted = resynced = 0, forgetReports();
        if (!is(keepQueues)) memset(queue, 0, sizeof queue);
    }
    void resume() {
        int best = -1;
        for (int r = 0; r < regions; r++)
            if (reported & bit(r) && (best < 0 || index(report[r]) > index(report[best]))) best = r;
        store().hasHead = 1, store().head = report[best], store().everHead = chain(report[best]);
        promote(best), forgetReports();
    }
    void take(int r, int e, bool isProbe, Answer a) {           // R6 and R9
        if (!store().hasHead) {
            // The reset waits for a foreign database until an operator skips its region, which is modelled as immediate.
            if (a.store != id && a.store != foreignID) return;
            report[r] = a.store == id ? a.position : 0, reported |= bit(r);
            if (__builtin_popcount(reported) == (is(twoAnswers) ? 2 : regions)) resume();
        } else if ((a.store == id || is(noIDInSends)) && index(a.position) > index(store().head) && !is(noOlderCheck)) {
            reset();
        } else if (!a.fits) {
            marked |= bit(r);
        } else {
            if (!is(marksStay)) marked &= ~bit(r);
            if (!isProbe) queue[r] &= ~bit(e);
        }
    }
    // Prepares the next send: a claim during a reset, else the first entry of the queue, else a probe.
    bool next(int r, int &e, bool &isProbe) {
        isProbe = !store().hasHead || !queue[r];
        e = isProbe ? store().head : __builtin_ctz(queue[r]);
        if (store().hasHead) return !isProbe || !is(noProbe);
        if (reported & bit(r)) return false;
        if (db[r].store != id) store().claims[r] |= bit(db[r].store);
        return true;
    }
    bool mayEnter(int r) const { return runs(r) && (!db[r].open || (is(claimWithoutLock) && !store().hasHead)); }
    void exchange(int r) {
        int e; bool isProbe;
        if (next(r, e, isProbe)) take(r, e, isProbe, answer(r, e, isProbe));
    }
    void copy(int to, int from) { db[to] = db[from], db[to].open = 0; }

    // No more faults, losses or requests. Returns false if the system never comes to rest.
    bool settle() {
        endExchange();
        for (Database &d : db) d.open = 0;
        for (int round = 0; round < 40; round++) {
            State before = *this;
            for (int r = 0; r < regions; r++) exchange(r);
            if (memcmp(&before, this, sizeof before)) continue;
            if (!(marked & bit(store().primary)) || marked == 7 || is(primaryStays)) return true;
            promote(is(promoteMarked) ? !store().primary : __builtin_ctz(~marked));
        }
        return false;
    }
    bool differsSilently() const {
        for (int r = 0; r < regions; r++)
            if (!(marked & bit(r)) && (db[r].position != store().head || db[r].damaged)) return true;
        return false;
    }
};

int check(State s) {
    int found = s.sawTwoWriters ? twoWriters : 0;
    for (int r = 0; r < regions; r++) if (s.mayAnswer(r) && s.succeeded & ~s.requests(s.db[r].position)) found |= stale;
    if (int open = s.db[s.store().primary].open, head = s.store().head; now.expected & race)
        if (open && head < open && s.entry[head].isLast && s.entry[head].base == s.entry[open].base) found |= race;
    if (s.requests(s.store().head) & s.refused) return found | refusalUndone;
    if (s.foreign && s.store().head == s.foreign) return found | foreignWins;
    s.stopped = 0;
    if (!now.hasFaults() && s.marked) return found | falseAlarm;
    if (!s.settle()) return found | stuck;
    if (!now.hasFaults() && (s.marked || s.id != 1)) return found | falseAlarm;
    if (s.resynced && s.marked & bit(s.resynced - 1)) found |= notResynced;
    if (s.marked == 7) {
        found |= allMarked;
        s.reset();
        if (!s.settle() || s.marked == 7) return found | stuck;
    }
    if (s.differsSilently()) return found | silent;

    s.answerClients();
    if (s.succeeded & ~s.requests(s.store().head)) found |= lost;
    for (int e = s.store().head; e; e = s.entry[e].parent)
        if (s.requests(s.entry[e].parent) & bit(s.entry[e].request)) found |= twice;

    // The primary can write. Then all marked regions are resynced.
    int primary = s.store().primary;
    if (!s.begin(primary, lastRequest) || !s.append(s.id, s.db[primary].open) || !s.commit(primary) || !s.settle())
        return found | stuck;
    if (s.differsSilently()) return found | silent;
    if (!s.marked) return found;
    for (int r = 0; r < regions; r++) if (s.marked & bit(r)) s.copy(r, primary);
    if (!s.settle() || s.marked || s.differsSilently()) found |= notResynced;
    return found;
}

// Calls `visit(state, text, region, e, k)` for each step. In a text, @ is the region, # the entry, and $ the store ID.
template <class Visit> void steps(const State &s, Visit visit) {
    State t;
    auto step = [&](const char *text, int r, int e = 0, int k = 0) {
        if (!memcmp(&s, &t, sizeof s)) return;
        t.answerClients();
        Set open = 0;
        for (Database &d : t.db) open |= bit(d.open);
        t.accepted &= open;
        visit(t, text, r, e, k);
    };
    const Store &store = s.store();
    int used = 0;
    for (int e = 1; e < s.entries; e++) used = std::max<int>(used, s.entry[e].request);

    for (int e = 1; e < s.entries; e++)
        for (int k = 1; k <= s.lastID && s.entry[e].isLast; k++) {
            t = s;
            bool good = t.append(k, e);
            step(good ? "store $ accepts the append of #" : "store $ refuses the append of #", 0, e, k);
        }

    for (int r = 0; r < regions; r++) {
        if (store.hasHead && s.failovers < now.failovers && r != store.primary && !(s.marked & bit(r)))
            t = s, t.failovers++, t.promote(r), step("failover to @", r);
        for (int e = 1; e < s.entries && s.drops < now.drops; e++)
            if (s.queue[r] & bit(e))
                t = s, t.drops++, t.queue[r] &= ~bit(e), t.resynced = t.stopped = t.noted = 0,
                step("FAULT: the queue of @ drops #", r, e);

        if (now.markedQueuesDrop && s.marked & bit(r) && s.queue[r])
            t = s, t.queue[r] &= t.queue[r] - 1, t.resynced = t.stopped = t.noted = 0,
            step("the full queue of the marked region @ drops #", r, __builtin_ctz(s.queue[r]));
        if (now.foreign && !s.foreign)
            t = s, t.foreign = t.add(0, 0, r), t.entry[t.foreign].index = foreignIndex, t.resynced = 0,
            t.db[r] = {t.foreign, foreignID, 0, 0}, step("FAULT: @ gets the database of another deployment", r);
        for (int request = 1; request <= used && now.refusals && s.mayAnswer(r); request++)
            if (!(s.requests(s.db[r].position) & bit(request))) t = s, t.refuse(request), step("@ refuses a request", r);

        if (!s.runs(r)) {                                       // R8
            for (int from = 0; from < regions; from++) {
                if (from == r || s.marked & bit(from) || s.db[from].store != s.id) continue;
                if (!is(copyAnyRegion) && s.index(s.db[from].position) < s.index(s.noted)) continue;
                t = s, t.copy(r, from), t.stopped = t.noted = 0, t.resynced = r + 1;
                step("@ starts with a copy at #", r, t.db[r].position);
            }
            continue;
        }
        if (now.resyncs && s.marked & bit(r) && !s.stopped && !s.resynced)
            t = s, t.stopped = r + 1, t.noted = store.head, t.db[r].open = 0,
            step("@ stops for a resync; the head is #", r, store.head);

        for (int first = 1; first <= used + 1 && s.writes < now.writes; first++) {
            if (t = s; t.begin(r, first)) t.writes++, step("@ begins a transaction with #", r, t.db[r].open);
            for (int second = 1; second <= std::max(used, first) + 1 && s.writes + 2 <= now.writes; second++)
                if (t = s; t.begin(r, first, second))
                    t.writes += 2, step("@ begins a transaction with two entries, up to #", r, t.db[r].open);
        }
        if (t = s; t.commit(r)) step("@ commits #", r, t.db[r].position);
        t = s, t.db[r].open = 0, step("@ rolls back", r);

        int e; bool isProbe;
        if (t = s; t.next(r, e, isProbe)) {
            step("store $ reads the store ID of @, and sends a claim", r, 0, s.id);
            if (now.slow && s.slowStage == idle)
                t.slowStage = sent, t.slowRegion = r, t.slowEntry = e, t.slowIsProbe = isProbe,
                step(!store.hasHead ? "a claim leaves for @" : isProbe ? "a probe for # leaves for @" : "# leaves for @", r, e);
            if (s.mayEnter(r))
                t = s, t.exchange(r),
                step(!store.hasHead ? "@ answers the claim of store $" : isProbe ? "@ answers a probe for #" : "@ answers #", r, e, s.id);
        }
        for (int k = 1; k <= s.lastID && !s.db[r].open; k++) {
            if (s.stores[k].claims[r]) t = s, t.claim(r, k), step("@ receives a claim of store $; no answer arrives", r, 0, k);
            for (e = 1; e < s.entries; e++)
                if (s.stores[k].everQueued & bit(e))
                    t = s, t.receive(r, k, e, false), step("@ receives # from store $; no answer arrives", r, e, k);
        }

        // Any position under any store ID, or none: this covers a backup, an empty database, and a copy of any age.
        for (int k = 0; k <= s.lastID && s.databaseFaults < now.databaseFaults; k++)
            for (e = !!k; e < s.entries; e++)
                if (k ? s.stores[k].everHead & bit(e) : !e)
                    t = s, t.databaseFaults++, t.resynced = 0, t.db[r] = {Byte(e), Byte(k), 0, 0},
                    step("FAULT: @ gets a database at # with store ID $", r, e, k);
    }

    int r = s.slowRegion;
    if (s.slowStage != idle) t = s, t.endExchange(), step("the slow message is lost", r);
    if (s.slowStage == sent && s.mayEnter(r))
        t = s, t.slowAnswer = t.answer(r, s.slowEntry, s.slowIsProbe), t.slowStage = answered,
        step("the slow message reaches @", r);
    if (s.slowStage == answered)
        t = s, t.endExchange(), t.take(r, s.slowEntry, s.slowIsProbe, s.slowAnswer), step("the answer of @ arrives", r);

    if (s.resets < now.resets) t = s, t.resets++, t.reset(), step("FAULT: the store is new or reset", 0);
    // The store's files are put back without its knowledge: any earlier ID, head and primary, and any rest of each queue.
    for (int k = 1; k <= s.lastID && s.rollbacks < now.rollbacks; k++)
        for (int head = 1; head < s.entries; head++)
            for (int primary = 0; primary < regions; primary++) {
                if (!(s.stores[k].everHead & bit(head) && s.everPrimary & bit(primary))) continue;
                State old = s;
                old.rollbacks++, old.id = k, old.marked = old.stopped = old.noted = old.resynced = 0, old.forgetReports();
                old.store().hasHead = 1, old.store().head = head, old.store().primary = primary;
                std::vector<Set> rests[regions];
                for (r = 0; r < regions; r++)
                    for (Set rest = s.stores[k].everQueued & s.chain(head);; rest &= rest - 1) {
                        rests[r].push_back(rest);
                        if (!rest || (k == s.id && s.queue[r] & bit(__builtin_ctz(rest)))) break;
                    }
                for (Set a : rests[0]) for (Set b : rests[1]) for (Set c : rests[2])
                    t = old, t.queue[0] = a, t.queue[1] = b, t.queue[2] = c,
                    step("FAULT: the store falls back to ID $, head # and primary @", primary, head, k);
            }
}

// All regions are at index 1, as after an upgrade, and A is the primary.
State start() {
    State s;
    memset(&s, 0, sizeof s);
    s.entries = s.id = s.lastID = 1;
    if (now.fromNothing) return s;
    s.store().hasHead = 1, s.store().head = s.add(0, 0, 0), s.store().everHead = 3, s.promote(0);
    for (Database &d : s.db) d.position = d.store = 1;
    return s;
}

std::string name(const State &s, int e) {
    const Entry &entry = s.entry[e];
    if (!entry.request) return !e ? "nothing" : e == s.foreign ? "foreign" : "start";
    return std::string{"-xyzuvw"[entry.request % 7], '(', char('A' + entry.region), ',', char('0' + entry.index), ')'};
}

void printTrace(const std::vector<int> &choices) {
    State s = start();
    for (int choice : choices) {
        State from = s;
        int n = 0;
        steps(from, [&](const State &t, const char *text, int r, int e, int k) {
            if (n++ != choice) return;
            std::string line;
            for (; *text; text++)
                if (*text == '#') line += name(t, e);
                else line += *text == '@' ? char('A' + r) : *text == '$' ? char('0' + k) : *text;
            if (t.lastID != from.lastID && t.resets == from.resets) line += "; the store resets itself";
            if (!from.store().hasHead && t.store().hasHead) line += "; the store continues from " + name(t, t.store().head);
            printf("      %s%s\n", line.c_str(), t.succeeded != from.succeeded ? "; a client gets success" : "");
            s = t;
        });
    }
    s.stopped = 0, s.settle();
    printf("      at rest: store %s", name(s, s.store().head).c_str());
    for (int r = 0; r < regions; r++)
        printf(", %c %s%s", 'A' + r, name(s, s.db[r].position).c_str(), s.marked & bit(r) ? " marked" : "");
    puts("");
}

// The visited states, as 64-bit fingerprints.
struct Seen {
    std::vector<uint64_t> slots = std::vector<uint64_t>(1 << 12);
    size_t count = 0;
    bool insert(uint64_t hash) {
        size_t i = hash & (slots.size() - 1);
        for (; slots[i]; i = (i + 1) & (slots.size() - 1)) if (slots[i] == hash) return false;
        slots[i] = hash;
        if (++count * 4 > slots.size() * 3) {
            std::vector<uint64_t> old(slots.size() * 2);
            old.swap(slots), count = 0;
            for (uint64_t each : old) if (each) insert(each);
        }
        return true;
    }
    bool insert(const State &s) {
        uint64_t words[(sizeof s + 7) / 8] = {}, hash = 1;
        memcpy(words, &s, sizeof s);
        for (uint64_t word : words) hash = (hash ^ word) * 0x9E3779B97F4A7C15, hash ^= hash >> 29;
        return insert(hash ? hash : 1);
    }
};

// A case with the full rules runs to its end. One with a changed rule stops when it has shown what it is expected to.
bool run(bool traces) {
    auto began = std::chrono::steady_clock::now();
    Seen seen;
    std::deque<State> open = {start()};
    std::deque<std::pair<uint32_t, uint16_t>> origin = {{0, 0}};
    std::vector<std::pair<int, std::vector<int>>> examples;
    seen.insert(open[0]);
    int found = 0;
    for (uint32_t n = 0; !open.empty(); n++, open.pop_front()) {
        State s = open.front();
        if (int fresh = check(s) & ~found) {
            std::vector<int> choices;
            for (uint32_t i = n; i; i = origin[i].first) choices.insert(choices.begin(), origin[i].second);
            found |= fresh, examples.push_back({fresh, choices});
            if (now.changes && now.expected && !(now.expected & ~found)) break;
        }
        int choice = 0;
        steps(s, [&](const State &t, const char *, int, int, int) {
            if (seen.insert(t)) open.push_back(t), origin.push_back({n, choice});
            choice++;
        });
    }
    auto names = [](int set) {
        std::string all;
        for (int i = 0; i < 12; i++) if (set & 1 << i) all += std::string(" ") + findingNames[i];
        return set ? all : " holds";
    };
    bool good = open.empty() ? found == now.expected : true;
    printf("%-58s w%d f%d%s %10zu states %4.0f s %s%s\n", now.name.c_str(), now.writes, now.failovers, now.slow ? " slow" : "     ",
           seen.count, std::chrono::duration<double>(std::chrono::steady_clock::now() - began).count(),
           names(found).c_str(), good ? "" : "   (not as expected)");
    if (traces) for (auto &[set, choices] : examples) printf("  %s\n", names(set).c_str()), printTrace(choices);
    fflush(stdout);
    return good;
}

std::vector<Case> cases() {
    std::vector<Case> all;
    // Each letter allows one fault: d database, q dropped entry, n new or reset store, o older store files.
    // Other letters: s slow answers, r resyncs under load, z replaced stores keep running, 0 start from nothing,
    // x refused requests, f a foreign database, m the queues of marked regions drop entries.
    auto add = [&](std::string name, int changes, int writes, int failovers, std::string letters, int expected) {
        Case c{name, changes, expected, writes, failovers};
        for (char l : letters)
            c.databaseFaults += l == 'd', c.drops += l == 'q', c.resets += l == 'n', c.rollbacks += l == 'o',
            c.slow |= l == 's', c.resyncs |= l == 'r', c.fromNothing |= l == '0', c.oldStoresRun |= l == 'z',
            c.refusals |= l == 'x', c.foreign |= l == 'f', c.markedQueuesDrop |= l == 'm';
        all.push_back(c);
    };
    add("rules: no fault", 0, 3, 2, "", 0);
    add("rules: a late append races with the next one", 0, 3, 0, "s", race);
    add("rules: first start", 0, 2, 1, "0s", 0);
    add("rules: two databases", 0, 2, 1, "dd", 0);
    add("rules: three databases", 0, 1, 0, "ddd", lost | allMarked);
    add("rules: two dropped entries", 0, 2, 1, "qq", 0);
    add("rules: a database and a dropped entry", 0, 2, 1, "dq", 0);
    add("rules: three dropped entries", 0, 2, 1, "qqq", allMarked);
    add("rules: a database and two dropped entries", 0, 1, 0, "dqq", lost | allMarked);
    add("rules: resync under load", 0, 2, 1, "ddr", 0);
    add("rules: resync after a dropped entry", 0, 2, 1, "qr", 0);
    add("rules: new store", 0, 2, 1, "n", 0);
    add("rules: new store, the old one keeps running", 0, 2, 1, "nz", 0);
    add("rules: new store twice", 0, 1, 0, "nnz", 0);
    add("rules: older store files", 0, 2, 1, "o", lost | stale | allMarked);
    add("rules: new store and a database", 0, 1, 1, "nd", lost | stale | allMarked);
    add("rules: refused requests", 0, 3, 2, "x", 0);
    add("rules: a foreign database", 0, 2, 1, "f", 0);
    add("rules: a foreign database and a new store", 0, 1, 1, "fn", lost | stale | allMarked);
    add("rules: two databases, whose full queues drop entries", 0, 2, 1, "ddmr", 0);

    add("without: R2 the request check", noRequestCheck, 2, 1, "", twice);
    add("without: R3 the head check", noHeadCheck, 2, 0, "", falseAlarm);
    add("without: R3 the primary check", noPrimaryCheck, 2, 1, "", twoWriters);
    add("without: R3 queueing for the sender", notToSender, 2, 1, "", falseAlarm);
    add("without: R3 the store ID in appends", noIDInAppends, 2, 1, "nz", lost);
    add("without: R4 rolling back on a timeout", commitOnTimeout, 2, 1, "", falseAlarm);
    add("without: R4 an answer to this very append", commitByIndex, 2, 0, "", falseAlarm);
    add("without: R4 the commit before success", successAtAppend, 2, 1, "n", lost);
    add("without: R4 empty appends", noEmptyAppend, 2, 1, "", stale);
    add("without: R4 tolerating a refused append", markOnRefusal, 2, 0, "", falseAlarm);
    add("without: R1 tags", noTags, 2, 1, "o", silent);
    add("without: R5 refusing gaps", noGapCheck, 2, 1, "q", silent);
    add("without: R5 the store ID in sends", noIDInSends, 2, 0, "n", allMarked);
    add("without: store IDs and empty appends", noStoreID | noEmptyAppend, 2, 1, "n", lost);
    add("without: R6 probes", noProbe, 2, 1, "d", silent);
    add("without: R6 clearing marks", marksStay, 2, 1, "d", notResynced);
    add("without: R7 failing over a marked primary", primaryStays, 2, 1, "d", stuck);
    add("without: R7 excluding marked regions", promoteMarked, 2, 1, "dd", stuck);
    add("without: R8 the noted head", copyAnyRegion, 2, 1, "dr", notResynced);
    add("without: R9 noticing a higher index", noOlderCheck, 2, 1, "o", silent);
    add("without: R9 emptying the queues", keepQueues, 2, 1, "n", stuck);
    add("without: R9 waiting for all regions", twoAnswers, 2, 1, "n", lost);
    add("without: R9 the lock for a claim", claimWithoutLock, 2, 1, "n", lost);
    add("without: R9 the comparison in a claim", blindClaim, 1, 0, "nn", allMarked);
    add("without: R9 the comparison, old stores keep running", blindClaim, 1, 0, "nnz", lost);
    add("without: R9 the deployment's ID", noDeploymentID, 1, 0, "fn", foreignWins);
    add("without: R10 the fence", noFence, 1, 0, "x", refusalUndone);

    add("large 1: no fault", 0, 4, 2, "", 0);
    add("large 2: no fault, slow answers", 0, 3, 2, "s", 0);
    add("large 3: two databases, resync under load", 0, 3, 1, "ddr", 0);
    add("large 4: a database, slow answers, resync under load", 0, 2, 2, "dsr", 0);
    add("large 5: two dropped entries", 0, 3, 2, "qq", 0);
    add("large 6: a database and a dropped entry", 0, 3, 1, "dq", 0);
    add("large 7: new store, the old one keeps running", 0, 3, 2, "nz", 0);
    add("large 8: new store, slow answers", 0, 2, 1, "nzs", 0);
    add("large 9: new store twice, the old ones keep running", 0, 2, 1, "nnz", 0);
    add("large A: older store files", 0, 3, 1, "o", lost | stale | allMarked);
    add("large B: new store and a database", 0, 2, 1, "nd", lost | stale | allMarked);
    add("large C: new store and older store files", 0, 2, 0, "no", lost | stale | allMarked);
    add("large D: without the store ID in sends, two resets", noIDInSends, 2, 1, "nn", lost);
    return all;
}

int main(int count, char **arguments) {
    bool good = true;
    for (const Case &c : cases()) {
        bool chosen = count == 1 && c.name.rfind("large", 0);
        for (int i = 1; i < count; i++) chosen |= c.name.find(arguments[i]) != std::string::npos;
        if (chosen) now = c, good &= run(count > 1);
    }
    return !good;
}
