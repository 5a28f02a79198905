package kv

import (
	"context"
	"log"
	"time"
)

// snapshotPeriodically replaces the engine's periodic snapshots, so that it can postpone them during an outage. Each
// snapshot contains the whole backlog, so snapshots at a fixed interval would cost the square of its size.
func (s *Store) snapshotPeriodically(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(s.config.Raft.SnapshotInterval):
		}
		if !s.isSnapshotDue() {
			continue
		}
		if err := s.raft.Snapshot().Error(); err != nil && ctx.Err() == nil {
			log.Printf("cannot take a snapshot: %v", err)
		}
	}
}

// isSnapshotDue applies the engine's threshold. While there is a backlog, the log must also have grown by the size of
// the last snapshot.
func (s *Store) isSnapshotDue() bool {
	var index uint64
	var size int64
	if snapshots, err := s.snapshots.List(); err == nil && len(snapshots) > 0 {
		index, size = snapshots[0].Index, snapshots[0].Size
	}
	if applied := s.raft.AppliedIndex(); applied < index || applied-index < s.config.Raft.SnapshotThreshold {
		return false
	}
	return s.fsm.bytesSinceSnapshot.Load() >= size || !s.hasBacklog()
}

// hasBacklog reports whether a queue's entries have waited since before the last check; false if that is unknown.
func (s *Store) hasBacklog() bool {
	var h health
	if !s.fsm.isEnabled() || s.fsm.plug.Call("health", nil, &h) != nil {
		return false
	}
	for _, region := range h.Regions {
		if region.Entries > 0 && region.OldestMs >= s.config.Raft.SnapshotInterval.Milliseconds() {
			return true
		}
	}
	return false
}
