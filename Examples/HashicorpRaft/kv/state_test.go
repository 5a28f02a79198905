package kv

import (
	"errors"
	"fmt"
	"testing"

	"example.com/raftkv/receiver"
	"example.com/raftkv/version"
)

// deliver applies one write as a batch of its own.
func deliver(t *testing.T, s *state, key, value string, v version.Version) {
	t.Helper()
	write := receiver.Write{
		Source:   receiver.Source{Origin: v.Writer},
		Sequence: s.Counts.Received,
		Key:      key,
		Value:    []byte(value),
		Clock:    v.Encode(),
	}
	encoded, err := receiver.Batch{Writes: []receiver.Write{write}}.Encode()
	if err == nil {
		err = s.receive(encoded)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestAResyncUndoesOnlyItsSendersWrites(t *testing.T) {
	s := newState()
	deliver(t, &s, "other", "kept", version.Version{TimeMs: 5, Writer: "ap"})
	deliver(t, &s, "changed", "lost", version.Version{TimeMs: 5, Writer: "us"})
	deliver(t, &s, "added", "lost", version.Version{TimeMs: 5, Writer: "us"})

	deliver(t, &s, resyncBeginKey, "", version.Version{Writer: "us"})
	deliver(t, &s, "changed", "restored", version.Version{TimeMs: 1, Writer: "us"})
	deliver(t, &s, resyncEndKey, "", version.Version{Writer: "us"})
	if got, want := fmt.Sprint(s.Values), "map[changed:restored other:kept]"; got != want {
		t.Errorf("the region has %s; want %s", got, want)
	}
}

func TestALateCommitIsFencedOnceALaterEpochHasArrived(t *testing.T) {
	s := newState()
	deliver(t, &s, "other", "value", version.Version{Epoch: 2, TimeMs: 1, Writer: "eu"})
	late := version.Version{Epoch: 1, TimeMs: 9, Writer: "us"}
	_, err := s.change(entry{op: opSet, args: [][]byte{[]byte("key"), []byte("value"), late.Encode()}})
	if _, found := s.Values["key"]; found || !errors.Is(err, ErrFenced) {
		t.Errorf("got %v, and the values %v", err, s.Values)
	}
}
