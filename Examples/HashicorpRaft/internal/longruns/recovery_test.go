package longruns

import (
	"fmt"
	"testing"

	"example.com/raftkv/internal/cluster"
)

func TestTheRegionAppliesEveryWriteAfterALostQuorum(t *testing.T) {
	c := start(t, testMembers)
	for round := 0; round < rounds(t); round++ {
		survivor := victim(t, c, round)
		// In even rounds, the recovery restores a snapshot before it replays the log.
		if round%2 == 0 {
			survivor.Snapshot()
		}
		kept := writeToAllMembers(c, round)
		survivor.Kill()
		writeToBeLost(c, round)

		c.ContinueWith(survivor)
		c.RollBackToCurrent(c.RegionEpoch())
		verifyNewWritesArrive(t, c, round)

		c.Add()
		c.Add()
		verifyResyncUndoesLostWrites(t, c, kept)
	}
}

func TestTheRegionAppliesEveryWriteAfterAllVolumesAreRestored(t *testing.T) {
	c := start(t, testMembers)
	for round := 0; round < rounds(t); round++ {
		kept := writeToAllMembers(c, round)
		restartAllAfter(c, (*cluster.Member).SaveData)
		writeToBeLost(c, round)
		restartAllAfter(c, func(m *cluster.Member) {
			m.RestoreData()
			m.DeleteUnsynced()
		})
		c.RollBackToCurrent(c.RegionEpoch())
		verifyNewWritesArrive(t, c, round)
		verifyResyncUndoesLostWrites(t, c, kept)
	}
}

func TestARegionShipsItsOutboxAfterALostQuorum(t *testing.T) {
	d := deploy(t, cluster.RaftController, 3)
	old := d.Primary()
	holdOutbox(d, old)
	old.Set("unshipped", "value")
	survivor := old.Leader()
	for _, m := range old.Members {
		m.Kill()
	}
	successor := d.AwaitSuccessor(old)
	d.Call(fmt.Sprintf(`mark-resync {"region":%q}`, old.Name), nil)
	// The rollback could undo a batch. The copy would repair the keys, but not the counts that Verify compares.
	d.Cut(func(l cluster.Link) bool { return l.To == old.Name || l.From == old.Name })
	successor.Set("missed", "value")

	old.ContinueWith(survivor)
	old.RollBackToCurrent(0)
	if !survivor.Queue().NeedsResync {
		t.Fatal("the rollback has not marked the outbox")
	}
	survivor.Call(`clear-resync {"region":"controller","force":true}`, nil)
	d.Cut(nil)
	successor.OnLeader("POST", "/resync", "", nil)
	readmitAfterCopy(d, old, successor)

	d.SwitchOver(old)
	old.Set("later", "value")
	if values := d.Verify(); len(values) != 3 {
		t.Fatalf("the regions have %v; want the keys unshipped, missed and later", values)
	}
}

// writeToAllMembers returns when every member has the writes, so that any of them can be the survivor.
func writeToAllMembers(c *cluster.OneWay, round int) *cluster.Workload {
	c.Set("restored", "value")
	w := c.Write(fmt.Sprint("kept", round)).Advance(burst).Stop()
	c.Verify(w)
	return w
}

// writeToBeLost makes the region record identities that the cluster will not remember.
func writeToBeLost(c *cluster.OneWay, round int) {
	c.Write(fmt.Sprint("lost", round)).Advance(burst).Stop()
	diverge(c)
}

// verifyNewWritesArrive must run before the resync, which would hide the loss of a write.
func verifyNewWritesArrive(t *testing.T, c *cluster.OneWay, round int) {
	t.Helper()
	// Each write has its own key, so that no later one can hide its loss.
	var keys []string
	for i := 0; i < burst; i++ {
		keys = append(keys, fmt.Sprint("new", round, "-", i))
		c.Set(keys[i], "value")
	}
	c.Drain()
	values := c.Region.Values()
	applied := 0
	for _, key := range keys {
		if values[key] != "" {
			applied++
		}
	}
	if applied < len(keys) {
		t.Fatalf("the region has applied %d of %d new writes", applied, len(keys))
	}
}

func verifyResyncUndoesLostWrites(t *testing.T, c *cluster.OneWay, kept *cluster.Workload) {
	t.Helper()
	if !c.Leader().Queue().NeedsResync {
		t.Fatal("the rollback has not marked the region")
	}
	concurrent := c.Write(kept.Prefix + "-resync").Advance(10)
	c.OnLeader("POST", "/resync", "", nil)
	if values := c.Verify(kept, concurrent.Stop()); values["restored"] == "" || values["surplus"] != "" {
		t.Fatal("the lost changes have not been undone in the region")
	}
}
