package kv

import (
	"fmt"

	"example.com/raftkv/holdfast"
	"example.com/raftkv/receiver"
	"example.com/raftkv/version"
)

// state is what the members replicate besides the plug's queues.
type state struct {
	Values   map[string]string
	Versions version.Table
	Received receiver.Ledger
	Epoch    uint64 // the highest epoch in any version
	Counts   Counts

	Enabled bool // Every member has a plug.
	// Regions receive each change. They come from the log, because the members' flags could differ.
	Regions  []string
	ResyncID string // the resync that began last
}

// Counts are the totals of a cluster's writes, including those of resyncs.
type Counts struct {
	Queued     uint64 `json:"queued"`     // for the other regions
	Received   uint64 `json:"received"`   // from other regions, without the duplicates
	Outdated   uint64 `json:"outdated"`   // received, but not newer than the key's value
	Duplicates uint64 `json:"duplicates"` // delivered again, and skipped
}

func newState() state {
	return state{Values: map[string]string{}, Versions: version.Table{}, Received: receiver.NewLedger()}
}

func (s *state) clone() state {
	copied := *s
	copied.Values = cloneMap(s.Values)
	copied.Versions = cloneMap(s.Versions)
	copied.Received = s.Received.Clone()
	return copied
}

func cloneMap[V any](original map[string]V) map[string]V {
	copied := make(map[string]V, len(original))
	for key, value := range original {
		copied[key] = value
	}
	return copied
}

// change applies a set or a delete of this cluster's own clients, and returns the write for the other regions.
func (s *state) change(e entry) ([]holdfast.Write, error) {
	key := string(e.args[0])
	v, err := version.Decode(e.args[2])
	if err != nil {
		return nil, err
	}
	// A process can be paused between the check of its lease and the commit.
	if v.Epoch < s.Epoch || !s.Versions.Stamp(key, v) {
		return nil, fmt.Errorf("%w: the write has epoch %d, and this region has seen %d", ErrFenced, v.Epoch, s.Epoch)
	}
	s.store(key, e.args[1], e.op == opDelete)
	return []holdfast.Write{s.outgoing(key)}, nil
}

// store changes a key whose new version is in the table already.
func (s *state) store(key string, value []byte, isDelete bool) {
	if isDelete {
		delete(s.Values, key)
	} else {
		s.Values[key] = string(value)
	}
	if epoch := s.Versions[key].Epoch; epoch > s.Epoch {
		s.Epoch = epoch
	}
}

// outgoing returns the write that gives another region the current state of a key.
func (s *state) outgoing(key string) holdfast.Write {
	write := holdfast.Write{Kind: holdfast.Delete, Key: []byte(key), Clock: s.Versions[key].Encode()}
	if value, found := s.Values[key]; found {
		write.Kind = holdfast.Put
		write.Value = []byte(value)
	}
	return write
}
