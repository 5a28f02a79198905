package kv

import (
	"errors"
	"log"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"example.com/raftkv/holdfast"
	"example.com/raftkv/region"
)

// state is what the members replicate besides the plug's queues.
type state struct {
	Values  map[string]string
	Enabled bool // Every member has a plug.
	// Regions receive each change. They come from the log, because the members' flags could differ.
	Regions  []string
	ResyncID string // the resync that began last
}

// fsm implements raft.FSM.
type fsm struct {
	plug       *holdfast.Plug // nil on a member that runs without Holdfast
	scratch    string         // a directory for temporary files
	enabled    chan struct{}  // closed when state.Enabled is first set
	enableOnce sync.Once
	plugFailed atomic.Bool

	mu    sync.RWMutex
	state state
}

// Apply changes the store and queues that change with one entry, so no crash can separate the two, and the queues have
// the order of the log. It returns nil or an error.
func (f *fsm) Apply(committed *raft.Log) any {
	e, err := decodeEntry(committed.Data)
	if err == nil && f.plug == nil && e.op != opSet && e.op != opDelete {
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
	if regions := f.regions(); len(writes) > 0 && len(regions) > 0 {
		f.logPlugFailure(f.plug.ApplyAppend(committed.Index, e.timeMs, writes, regions))
	}
	return err
}

// update applies one of the store's own entries, and returns the writes that the regions need for it.
func (f *fsm) update(e entry) (writes []holdfast.Write, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if (e.op == opResyncKeys || e.op == opResyncEnd) && string(e.args[0]) != f.state.ResyncID {
		return nil, errors.New("a restore or another resync has interrupted this resync; repeat it")
	}
	switch e.op {
	case opSet:
		f.state.Values[string(e.args[0])] = string(e.args[1])
		writes = append(writes, holdfast.Write{Key: e.args[0], Value: e.args[1]})
	case opDelete:
		delete(f.state.Values, string(e.args[0]))
		writes = append(writes, holdfast.Write{Kind: holdfast.Delete, Key: e.args[0]})
	case opEnable:
		f.state.Enabled = true
		f.signalEnabled()
	case opResyncBegin:
		f.state.ResyncID = string(e.args[0])
		f.state.Regions = nil
		for _, name := range e.args[1:] {
			f.state.Regions = append(f.state.Regions, string(name))
		}
		writes = append(writes, holdfast.Write{Key: []byte(region.ResyncBeginKey)})
	case opResyncKeys:
		// The values are read here. One that the proposer had read could overwrite a newer one in the region.
		for _, key := range e.args[1:] {
			if value, found := f.state.Values[string(key)]; found {
				writes = append(writes, holdfast.Write{Key: key, Value: []byte(value)})
			}
		}
	case opResyncEnd:
		writes = append(writes, holdfast.Write{Key: []byte(region.ResyncEndKey)})
	}
	return writes, nil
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

func (f *fsm) regions() []string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.Regions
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
	copied := f.state
	copied.Values = make(map[string]string, len(f.state.Values))
	for key, value := range f.state.Values {
		copied.Values[key] = value
	}
	return copied
}
