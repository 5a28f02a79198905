package kv

import (
	"errors"
	"fmt"

	"example.com/raftkv/receiver"
	"example.com/raftkv/version"
)

// commitBatch returns when another region's writes are committed in this region's log. It needs no lease.
func (s *Store) commitBatch(batch receiver.Batch) error {
	if err := s.requireQueues(); err != nil {
		return err
	}
	for i, w := range batch.Writes {
		if _, err := version.Decode(w.Clock); err != nil {
			return fmt.Errorf("%w: the clock of line %d: %v", receiver.ErrRejected, i+1, err)
		}
	}
	encoded, err := batch.Encode()
	if err != nil {
		return err
	}
	err = s.propose(entry{op: opReceive, args: [][]byte{encoded}})
	if errors.Is(err, ErrFenced) {
		return fmt.Errorf("%w: %v", receiver.ErrStaleEpoch, err)
	}
	return err
}

// receive applies a committed batch. It queues nothing, so no write travels in a circle.
func (s *state) receive(encoded []byte) error {
	batch, err := receiver.Decode(encoded)
	if err != nil {
		return err
	}
	fresh, err := s.Received.Apply(batch)
	if err != nil {
		return fmt.Errorf("%w: %v", ErrFenced, err)
	}
	s.Counts.Received += uint64(len(fresh))
	s.Counts.Duplicates += uint64(len(batch.Writes) - len(fresh))
	for _, w := range fresh {
		v, err := version.Decode(w.Clock)
		if err != nil {
			return err
		}
		s.merge(w, v)
	}
	return nil
}

func (s *state) merge(w receiver.Write, v version.Version) {
	switch {
	case w.Key == resyncBeginKey:
		s.Versions.Revoke(v.Writer)
	case w.Key == resyncEndKey:
		for _, key := range s.Versions.RemoveRevoked(v.Writer) {
			delete(s.Values, key)
		}
	case s.Versions.Accept(w.Key, v):
		s.store(w.Key, w.Value, w.IsDelete)
	default:
		s.Counts.Outdated++
	}
}
