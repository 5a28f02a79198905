package kv

import (
	"io"
	"os"

	"github.com/hashicorp/raft"
)

// Recover makes a stopped member the only voter, after the other members have been lost for good. Start it with Open
// afterwards, and keep clients away until RollBackToCurrent has returned. The regions keep the changes that only the
// lost members had until you call Resync.
func Recover(config Config) error {
	// RecoverCluster replays the log into a state machine, and replaces the log with a snapshot of it. That snapshot
	// needs the queues, so the plug is opened. It is not connected, because no engine runs.
	s := newStore(config)
	if err := s.open(s.recoverCluster); err != nil {
		return err
	}
	// hashicorp/raft requires that this state machine is discarded.
	return s.Close()
}

func (s *Store) recoverCluster() error {
	return raft.RecoverCluster(s.config.Raft, s.fsm, s.logs, s.logs, s.snapshots, s.config.Transport, s.soleVoter())
}

// RollBackToCurrent restores a backup that it takes now, which gives new writes new origins and marks the regions.
// After the log has lost entries, a new write could otherwise get the identity of a lost one, and the regions would
// skip it. It works on the leader, and epochSeen is as for Restore.
//
// Unlike Restore, it works in a region with a controller too. It undoes the entries that are committed while it runs,
// so keep clients away, and afterwards resync from any region that sends to this one.
func (s *Store) RollBackToCurrent(epochSeen uint64) error {
	file, err := os.CreateTemp(s.fsm.scratch, "backup")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := s.Backup(file); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return s.restore(file, epochSeen)
}
