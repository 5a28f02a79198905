package longruns

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"example.com/raftkv/internal/cluster"
)

func TestWipedMembersGetTheBacklogFromASnapshot(t *testing.T) {
	c := start(t, testMembers)
	w := c.Write("key")
	c.Region.Kill()
	for round := 0; round < rounds(t); round++ {
		m := victim(t, c, round)
		const installed = "Installed remote snapshot"
		before := strings.Count(m.Log(), installed)
		m.Wipe()
		// After more commits, both other members have every entry, so the wiped member's vote can lose none.
		w.Advance(burst)
		for _, other := range c.Others(m) {
			other.Snapshot()
		}
		m.Start()
		if m.Queue().Entries < burst || strings.Count(m.Log(), installed) == before {
			t.Fatalf("%s has not installed a snapshot with the backlog", m.Name)
		}
	}
	restartAll(c)
	c.StartRegion()
	c.Verify(w.Advance(burst).Stop())
}

func TestTheBacklogSurvivesTheReplacementOfMembers(t *testing.T) {
	c := start(t, testMembers)
	c.Region.Kill()
	var workloads []*cluster.Workload
	for round := 0; round < rounds(t); round++ {
		w := c.Write(fmt.Sprint("round", round)).Advance(burst)
		c.Leader().Snapshot()
		c.Add().Queue()
		c.Add().Queue()
		c.Remove(c.Members[0])
		c.Remove(c.Members[0])
		workloads = append(workloads, w.Advance(burst).Stop())
	}
	var plug struct{ Members []string }
	if c.Leader().Call("member {}", &plug); len(plug.Members) > len(c.Members) {
		t.Errorf("Holdfast still counts removed members: %v", plug.Members)
	}
	c.StartRegion()
	c.Verify(workloads...)
}

func TestPartitionsLoseNoWrite(t *testing.T) {
	c := start(t, testMembers)
	w := c.Write("key")
	for round := 0; round < rounds(t); round++ {
		w.Advance(burst)
		m := victim(t, c, round)
		c.Check(m.Do("POST", "/test/cut", "", nil))
		w.Advance(burst)
		key := fmt.Sprint("cut-", round)
		c.Set(key, "value")
		c.Await("deliveries during the partition", func() error {
			if c.Region.Values()[key] == "" {
				return fmt.Errorf("the region lacks %s", key)
			}
			return nil
		})
		if m.Values()[key] != "" {
			t.Fatalf("%s was not cut off", m.Name)
		}
		c.Check(m.Do("POST", "/test/heal", "", nil))
		m.Queue()
	}
	c.Verify(w.Stop())
}

func TestContendedKeysEndWithTheSameValue(t *testing.T) {
	c := start(t, testMembers)
	for key := 0; key < 250*rounds(t); key++ {
		c.Await("competing writes", func() error { return contend(c, fmt.Sprint("/keys/", key)) })
	}
	winners := map[string]bool{}
	for _, value := range c.Verify() {
		winners[value] = true
	}
	if len(winners) < 2 {
		t.Errorf("the callers did not race; the winners are %v", winners)
	}
}

// contend lets seven callers set a key while another deletes it.
func contend(c *cluster.OneWay, path string) error {
	var callers sync.WaitGroup
	var failures atomic.Int64
	for i := 0; i < 8; i++ {
		callers.Add(1)
		go func(caller int) {
			defer callers.Done()
			method := "PUT"
			if caller == 4 {
				method = "DELETE"
			}
			if c.Members[caller%len(c.Members)].Do(method, path, fmt.Sprint(caller), nil) != nil {
				failures.Add(1)
			}
		}(i)
	}
	callers.Wait()
	if failures.Load() > 0 {
		return fmt.Errorf("%d writes failed", failures.Load())
	}
	return nil
}

func TestAFullQueueRefusesNewWritesAndKeepsCommittedOnes(t *testing.T) {
	const limit = 5
	c := start(t, testMembers)
	c.Leader().Call(fmt.Sprintf(`set-limits {"region":"eu","entries":%d}`, limit), nil)
	for round := 0; round < rounds(t); round++ {
		// Concurrent callers pass the check before their writes are applied, and so exceed the limit.
		c.Await("writes beyond the limit", func() error {
			c.Leader().Call(`resume {"region":"eu"}`, nil)
			c.Drain()
			c.Leader().Call(`pause {"region":"eu"}`, nil)
			keys := writeUntilRefused(c, fmt.Sprint("round", round))
			if queued := c.Leader().Queue().Entries; queued <= limit {
				return fmt.Errorf("%d writes were acknowledged, and %d are queued", keys, queued)
			}
			return nil
		})
		m := victim(t, c, round)
		m.Kill()
		m.Start()
		for _, m := range c.Members {
			m.Queue()
			awaitRefusal(t, c, http.StatusTooManyRequests, func() error {
				return m.Do("PUT", "/keys/refused", "v", nil)
			})
		}
		c.Leader().Call(`resume {"region":"eu"}`, nil)
		if c.Verify(c.Write(fmt.Sprint("after", round)).Advance(burst).Stop())["refused"] != "" {
			t.Fatal("a refused write has taken effect")
		}
	}
}

// writeUntilRefused returns the number of acknowledged writes, each of which has its own key.
func writeUntilRefused(c *cluster.OneWay, prefix string) int64 {
	var callers sync.WaitGroup
	var keys, acknowledged atomic.Int64
	for i := 0; i < 16; i++ {
		callers.Add(1)
		go func(m *cluster.Member) {
			defer callers.Done()
			// The bound ends the loop if there is no backpressure.
			for keys.Load() < 1000 && m.Do("PUT", fmt.Sprint("/keys/", prefix, "-", keys.Add(1)), "v", nil) == nil {
				acknowledged.Add(1)
			}
		}(c.Members[i%len(c.Members)])
	}
	callers.Wait()
	return acknowledged.Load()
}
