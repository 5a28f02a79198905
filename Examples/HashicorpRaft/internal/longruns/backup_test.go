package longruns

import (
	"fmt"
	"net/http"
	"testing"

	"example.com/raftkv/internal/cluster"
)

func TestARollbackDuringDeliveriesLosesNoLaterWrite(t *testing.T) {
	c := start(t, testMembers)
	kept := c.Write("kept").Advance(burst).Stop()
	var backup string
	for round := 0; round < rounds(t); round++ {
		undone := c.Write(fmt.Sprint("undone", round)).Advance(burst)
		// Each backup is restored twice. The second time, its epoch is out of date.
		if round%2 == 0 {
			backup = takeBackup(c)
		}
		diverge(c)
		path := restorePath(c)
		// The frozen region responds to a batch from before the rollback when the queue has new writes.
		c.Region.Freeze()
		undone.Advance(burst)
		c.OnLeader("POST", path, backup, nil)
		later := c.Write(fmt.Sprint("later", round)).Advance(3 * burst)
		c.Region.Thaw()
		later.Advance(burst)
		restartAll(c)
		undone.Stop()
		verifyRestored(t, c, kept, later.Advance(burst).Stop())
	}
}

func TestANewClusterDeliversTheBacklogOfABackup(t *testing.T) {
	c := start(t, testMembers)
	for round := 0; round < rounds(t); round++ {
		c.Region.Kill()
		kept := c.Write(fmt.Sprint("kept", round)).Advance(burst).Stop()
		undone := c.Write(fmt.Sprint("undone", round)).Advance(burst)
		backup := takeBackup(c)
		undone.Stop()
		// In even rounds, only the backup has the backlog. In odd ones, the region is ahead of the backup.
		if round%2 == 1 {
			c.StartRegion()
			diverge(c)
			c.Region.Kill()
		}
		c.Form()
		c.StartRegion()
		c.OnLeader("POST", restorePath(c), backup, nil)
		verifyRestored(t, c, kept, c.Write(fmt.Sprint("later", round)).Advance(burst).Stop())
	}
}

func TestBadRequestsChangeNothing(t *testing.T) {
	c := start(t, testMembers)
	backup := takeBackup(c)
	w := c.Write("key").Advance(burst).Stop()
	for _, test := range []struct {
		method, path, body string
		status             int
	}{
		{"POST", "/restore?epoch=1", "text", http.StatusBadRequest},
		{"POST", "/restore?epoch=1", backup[:len(backup)-1], http.StatusServiceUnavailable},
		{"POST", "/restore", backup, http.StatusBadRequest},
		{"POST", "/restore-current", "", http.StatusBadRequest},
		{"POST", "/raft/entries", "?12345678", http.StatusBadRequest},
		{"PUT", "/keys/%00resync-begin", "", http.StatusBadRequest},
	} {
		awaitRefusal(t, c, test.status, func() error { return c.Leader().Do(test.method, test.path, test.body, nil) })
	}
	c.Verify(w)
}

func takeBackup(c *cluster.OneWay) (backup string) {
	c.Set("restored", "value")
	c.OnLeader("GET", "/backup", "", &backup)
	return backup
}

// diverge gives the region changes that only a resync can undo.
func diverge(c *cluster.OneWay) {
	c.Delete("restored")
	c.Set("surplus", "value")
	c.Await("a delivery", func() error {
		if values := c.Region.Values(); values["surplus"] == "" {
			return fmt.Errorf("the write is not among the region's %d keys", len(values))
		}
		return nil
	})
}

func restorePath(c *cluster.OneWay) string {
	return fmt.Sprint("/restore?epoch=", c.RegionEpoch())
}

func verifyRestored(t *testing.T, c *cluster.OneWay, kept, later *cluster.Workload) {
	t.Helper()
	// The writes must arrive before the resync, which would hide their loss.
	c.Drain()
	c.Check(kept.Verify(c.Region.Values()))
	c.Check(later.Verify(c.Region.Values()))
	if !c.Leader().Queue().NeedsResync {
		t.Fatal("the restore has not marked the region")
	}
	concurrent := c.Write(later.Prefix + "-resync").Advance(10)
	c.OnLeader("POST", "/resync", "", nil)
	if values := c.Verify(kept, later, concurrent.Stop()); values["restored"] == "" || values["surplus"] != "" {
		t.Fatal("the changes after the backup have not been undone")
	}
}
