package kv

import (
	"log"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"example.com/raftkv/holdfast"
)

// fsm implements raft.FSM.
type fsm struct {
	plug       *holdfast.Plug // nil on a member that runs without Holdfast
	scratch    string         // a directory for temporary files
	enabled    chan struct{}  // closed when state.Enabled is first set
	enableOnce sync.Once
	plugFailed atomic.Bool
	// bytesSinceSnapshot is the size of the entries after the last snapshot that was taken or restored.
	bytesSinceSnapshot atomic.Int64

	mu    sync.RWMutex
	state state
}

// Apply changes the store and queues that change with one entry, so no crash can separate the two, and the queues have
// the order of the log. It returns nil or an error.
func (f *fsm) Apply(committed *raft.Log) any {
	f.bytesSinceSnapshot.Add(int64(len(committed.Data)))
	e, err := decodeEntry(committed.Data)
	if err == nil && f.plug == nil && e.op.needsPlug() {
		err = errNoPlug
	}
	if err != nil {
		// A member that skipped the entry would diverge from the others.
		log.Panicf("cannot apply entry %d: %v", committed.Index, err)
	}
	if e.op == opHoldfast {
		f.logPlugFailure(f.plug.Apply(committed.Index, e.args[0]))
		return nil
	}
	writes, err := f.update(e)
	if len(writes) > 0 {
		f.logPlugFailure(f.plug.ApplyAppend(committed.Index, e.timeMs, writes, f.regions()))
	}
	return err
}

// update applies one of the store's own entries, and returns the writes that the regions need for it.
func (f *fsm) update(e entry) (writes []holdfast.Write, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch e.op {
	case opSet, opDelete:
		writes, err = f.state.change(e)
	case opReceive:
		err = f.state.receive(e.args[0])
	case opEnable:
		f.state.Enabled = true
		f.signalEnabled()
	case opResyncBegin, opResyncKeys, opResyncMarker:
		writes, err = f.state.applyResyncStep(e)
	}
	if len(f.state.Regions) == 0 {
		return nil, err
	}
	f.state.Counts.Queued += uint64(len(writes))
	return writes, err
}

// logPlugFailure reports a stopped plug once. The entry is not lost: the other members queue it, and this one keeps it
// in its log, because its snapshots fail from now on. CheckAppend makes this member refuse its clients' writes.
func (f *fsm) logPlugFailure(err error) {
	if err != nil && !f.plugFailed.Swap(true) {
		log.Printf("the plug has stopped: %v", err)
	}
}

func (f *fsm) signalEnabled() {
	f.enableOnce.Do(func() { close(f.enabled) })
}

func (f *fsm) isEnabled() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.Enabled
}

func (f *fsm) counts() Counts {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.Counts
}

func (f *fsm) regions() []string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.Regions
}

// hasKeys counts the deleted keys too.
func (f *fsm) hasKeys() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.state.Versions) > 0
}

func (f *fsm) get(key string) (string, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	value, found := f.state.Values[key]
	return value, found
}

func (f *fsm) copyState() state {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.clone()
}
