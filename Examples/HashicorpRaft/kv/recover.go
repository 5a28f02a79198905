package kv

import "github.com/hashicorp/raft"

// Recover makes a stopped member the only voter, after the other members have been lost for good. Start it with Open
// afterwards, and keep clients away until its plug leads: an earlier write could get the identity of a lost one, and
// the regions would skip it. The regions keep the changes that only the lost members had until you call Resync.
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
