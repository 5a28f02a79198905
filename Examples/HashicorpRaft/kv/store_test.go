package kv

import (
	"errors"
	"testing"
)

func TestAPromotedRegionWithoutAnOutboxRefusesWrites(t *testing.T) {
	s := newStore(Config{Cluster: "eu"})
	if err := s.proposeChange(opSet, []byte("key"), []byte("value"), 2); !errors.Is(err, errNoOutbox) {
		t.Errorf("got %v; want %v", err, errNoOutbox)
	}
}
