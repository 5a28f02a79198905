// Package longruns injects faults into real processes, and then checks the keys of all regions.
package longruns

import (
	"errors"
	"math/rand"
	"os"
	"strconv"
	"testing"

	"example.com/raftkv/internal/cluster"
)

// burst is more writes than a snapshot leaves in the log, so a member that misses them needs that snapshot.
const burst = 100

var testMembers = cluster.Options{Program: "testmember", Flags: []string{"-trailing=32"}}

// prepare lets the tests run in parallel, because they mostly wait for elections and timeouts.
func prepare(t *testing.T) {
	if os.Getenv("RAFTKV_PROGRAMS") == "" {
		t.Skip("this test needs the built programs; use './run long'")
	}
	t.Parallel()
}

func start(t *testing.T, options cluster.Options) *cluster.OneWay {
	prepare(t)
	return cluster.Start(t, options)
}

func setting(t *testing.T, name string, fallback int) int {
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	value, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("%s must be a number: %v", name, err)
	}
	return value
}

func rounds(t *testing.T) int { return setting(t, "HOLDFAST_RAFT_ROUNDS", 2) }

// victim returns the leader in even rounds, and otherwise a follower that the seed selects.
func victim(t *testing.T, c *cluster.OneWay, round int) *cluster.Member {
	seed := setting(t, "HOLDFAST_SEED", 0)
	m := c.Leader()
	if round%2 == 1 {
		followers := c.Others(m)
		m = followers[rand.New(rand.NewSource(int64(seed+round))).Intn(len(followers))]
	}
	t.Logf("seed %d, round %d: %s", seed, round, m.Name)
	return m
}

func restartAll(c *cluster.OneWay) { restartAllAfter(c, func(*cluster.Member) {}) }

// restartAllAfter kills all members, calls prepare for each of them while none runs, and starts them again.
func restartAllAfter(c *cluster.OneWay, prepare func(*cluster.Member)) {
	for _, m := range c.Members {
		m.Kill()
	}
	for _, m := range c.Members {
		prepare(m)
	}
	for _, m := range c.Members {
		m.Start()
	}
}

func hasStatus(err error, code int) bool {
	var status *cluster.StatusError
	return errors.As(err, &status) && status.Code == code
}

// awaitRefusal repeats a request through elections, until it fails with the given status.
func awaitRefusal(t *testing.T, c *cluster.OneWay, code int, request func() error) {
	t.Helper()
	c.Await("a refusal", func() error {
		err := request()
		if err == nil {
			t.Fatalf("the request succeeded; want the status %d", code)
		}
		if hasStatus(err, code) {
			return nil
		}
		return err
	})
}
