package longruns

import (
	"net/http"
	"strings"
	"testing"
)

func TestARollingDeployAdoptsHoldfastAndSendsTheOldKeys(t *testing.T) {
	options := testMembers
	options.WithoutPlug = true
	c := start(t, options)
	c.OnLeader("POST", "/test/load", "64 5000", nil)
	w := c.Write("key").Advance(burst)

	// An old member crashes if it gets one of the plug's entries, which fails the test.
	c.WithoutPlug = false
	for _, m := range c.Members {
		awaitRefusal(t, c, http.StatusBadRequest, func() error {
			return c.Leader().Do("POST", "/replication", "", nil)
		})
		m.Snapshot()
		m.Kill()
		m.Start()
		w.Advance(3 * burst)
	}
	c.OnLeader("POST", "/replication", "", nil)
	w.Advance(burst)

	// All snapshots are still from before the adoption, and have no part for the plug.
	restartAll(c)
	w.Advance(burst)
	m := victim(t, c, 1)
	m.Wipe()
	w.Advance(burst)
	m.Start()
	if c.Verify(w.Advance(burst).Stop())["k999"] == "" {
		t.Error("the keys from before the adoption are gone")
	}
}

func TestAFollowerTakesWritesAsSoonAsTheReplicationHasStarted(t *testing.T) {
	c := start(t, testMembers)
	// The followers learn only with the leader's next message that the queues exist.
	for _, m := range c.Others(c.Leader()) {
		err := m.Do("PUT", "/keys/key", "value", nil)
		// An election may fail the write for another reason.
		if err != nil && strings.Contains(err.Error(), m.Name+": this member has no queues") {
			t.Error(err)
		}
	}
}
