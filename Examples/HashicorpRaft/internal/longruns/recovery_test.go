package longruns

import (
	"errors"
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

		lost := c.Others(survivor)
		for _, m := range lost {
			m.Wipe()
		}
		survivor.Recover()
		survivor.Start()
		c.Members = []*cluster.Member{survivor}
		verifyNewWritesArrive(t, c, round)

		for _, m := range lost {
			c.Remove(m)
			c.Add()
		}
		verifyResyncUndoesLostWrites(t, c, kept)
	}
}

func TestTheRegionAppliesEveryWriteAfterAllVolumesAreRestored(t *testing.T) {
	c := start(t, testMembers)
	for round := 0; round < rounds(t); round++ {
		kept := writeToAllMembers(c, round)
		restartAllAfter(c, (*cluster.Member).SaveData)
		writeToBeLost(c, round)
		restartAllAfter(c, (*cluster.Member).RestoreData)
		verifyNewWritesArrive(t, c, round)
		verifyResyncUndoesLostWrites(t, c, kept)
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
	// A write that is committed before any plug has opened a session can still get the identity of a lost one.
	c.Await("a plug that leads", func() error {
		for _, m := range c.Members {
			var plug struct{ Leading bool }
			if m.Call("member {}", &plug); plug.Leading {
				return nil
			}
		}
		return errors.New("none does")
	})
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
	// The cluster cannot know what it has lost, so the resync must work without a mark.
	if c.Leader().Queue().NeedsResync {
		t.Fatal("the region is marked")
	}
	concurrent := c.Write(kept.Prefix + "-resync").Advance(10)
	c.OnLeader("POST", "/resync", "", nil)
	if values := c.Verify(kept, concurrent.Stop()); values["restored"] == "" || values["surplus"] != "" {
		t.Fatal("the lost changes have not been undone in the region")
	}
}
