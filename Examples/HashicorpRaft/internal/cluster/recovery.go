package cluster

// This file has the steps of "Recover from a lost quorum", with the commands that an operator uses.

import (
	"fmt"
	"os"
	"path/filepath"
)

// ContinueWith destroys all members but a stopped one, and starts that one as the only voter.
func (c *Cluster) ContinueWith(survivor *Member) {
	lost := c.Others(survivor)
	for _, m := range lost {
		m.Wipe()
	}
	survivor.DeleteUnsynced()
	c.run(c.program("member"), survivor.withOwnFlags("-recover")...)
	survivor.Start()
	for _, m := range lost {
		c.Remove(m)
	}
}

// DeleteUnsynced makes the plug of a stopped member accept a log that has lost entries.
func (m *Member) DeleteUnsynced() {
	m.cluster.Check(os.RemoveAll(filepath.Join(m.dataPath(), "holdfast", "UNSYNCED")))
}

// RollBackToCurrent rolls back to the current state. Clients can return afterwards.
func (c *Cluster) RollBackToCurrent(epochSeen uint64) {
	c.OnLeader("POST", fmt.Sprint("/restore-current?epoch=", epochSeen), "", nil)
}
