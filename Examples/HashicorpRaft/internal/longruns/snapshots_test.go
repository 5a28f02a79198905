package longruns

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"example.com/raftkv/internal/cluster"
)

// snapshotBytes returns the total size of the snapshots that a member has written, and their number.
func snapshotBytes(m *cluster.Member) (total, count int) {
	for _, match := range regexp.MustCompile(`wrote a snapshot of (\d+) bytes`).FindAllStringSubmatch(m.Log(), -1) {
		size, _ := strconv.Atoi(match[1])
		total, count = total+size, count+1
	}
	return total, count
}

func TestSnapshotsGrowWithTheBacklogAndNotWithItsSquare(t *testing.T) {
	writes := setting(t, "HOLDFAST_RAFT_BACKLOG", 8000)
	// The engine would take a snapshot after each hundredth of the writes.
	flags := []string{"-trailing=32", "-snapshot-interval=20ms", fmt.Sprint("-snapshot-threshold=", writes/100)}
	c := start(t, cluster.Options{Program: "testmember", Flags: flags})
	c.Region.Kill()
	const parts, payloadBytes = 20, 4 + 128
	for part := 0; part < parts; part++ {
		c.OnLeader("POST", "/test/load", fmt.Sprint("8 ", writes/parts), nil)
	}
	for _, m := range c.Members {
		total, count := snapshotBytes(m)
		t.Logf("%s: %d snapshots with %d bytes, for a payload of %d bytes", m.Name, count, total, writes*payloadBytes)
		if count < 2 || total > 3*writes*payloadBytes {
			t.Errorf("%s has not kept its snapshots in proportion to the backlog", m.Name)
		}
	}

	wiped := c.Others(c.Leader())[0]
	wiped.Wipe()
	w := c.Write("key").Advance(burst).Stop()
	wiped.Start()
	if entries := wiped.Queue().Entries; entries < writes {
		t.Fatalf("%s has only %d of %d queued writes", wiped.Name, entries, writes)
	}
	c.StartRegion()
	c.Verify(w)
}
