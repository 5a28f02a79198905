package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// absent stands for a deleted key. The workload sets no empty values.
const absent = ""

// Each key goes through one of these histories. No later write touches it, so none can hide a lost one.
var histories = [][]string{{"first"}, {"first", "second"}, {"first", absent}, {"first", absent, "again"}}

// A Workload sets and deletes keys through all members, and remembers what they have acknowledged.
type Workload struct {
	Prefix string

	cluster      *Cluster
	members      []*Member
	writers      sync.WaitGroup
	stopped      atomic.Bool
	keys         atomic.Int64
	acknowledged atomic.Int64

	mu        sync.Mutex
	outcomes  map[string]outcome
	lastError error
}

// An outcome has the values with which a key may end. They differ if its last write failed.
type outcome struct {
	acknowledged, attempted string
	sent, answered          time.Time // of the last write; answered is zero if it failed
}

// Write starts a workload on the current members. Its keys begin with prefix.
func (c *Cluster) Write(prefix string) *Workload { return c.write(prefix, 4, 25*time.Millisecond) }

func (c *Cluster) write(prefix string, writers int, interval time.Duration) *Workload {
	w := &Workload{cluster: c, members: c.Members, Prefix: prefix, outcomes: map[string]outcome{}}
	for i := 0; i < writers; i++ {
		w.writers.Add(1)
		go func() {
			defer w.writers.Done()
			// The pace leaves processor time for the members, and keeps a writer from spinning during an election.
			pace := time.NewTicker(interval)
			defer pace.Stop()
			for ; !w.stopped.Load(); <-pace.C {
				w.writeKey(int(w.keys.Add(1)))
			}
		}()
	}
	c.t.Cleanup(func() { w.stopped.Store(true) })
	return w
}

// writeKey gives a key up after a failure, because the failed write could be committed after the next one.
func (w *Workload) writeKey(number int) {
	key := fmt.Sprint(w.Prefix, "-", number)
	var result outcome
	var err error
	for step, value := range histories[number%len(histories)] {
		method := "PUT"
		if value == absent {
			method = "DELETE"
		}
		result.attempted = value
		result.sent = time.Now()
		if err = w.members[(number+step)%len(w.members)].Do(method, "/keys/"+key, value, nil); err != nil {
			break
		}
		result.acknowledged = value
		w.acknowledged.Add(1)
	}
	if err == nil {
		result.answered = time.Now()
	}
	// A region without the lease has changed nothing, so the key must keep its last acknowledged value.
	var status *StatusError
	if errors.As(err, &status) && status.Code == http.StatusConflict {
		result.attempted = result.acknowledged
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outcomes[key] = result
	if err != nil {
		w.lastError = err
	}
}

// Acknowledged counts the successful writes.
func (w *Workload) Acknowledged() int { return int(w.acknowledged.Load()) }

// Advance waits until count more writes have been acknowledged.
func (w *Workload) Advance(count int) *Workload {
	w.cluster.t.Helper()
	goal := w.Acknowledged() + count
	w.cluster.Await("more writes", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if missing := goal - w.Acknowledged(); missing > 0 {
			return fmt.Errorf("%d are missing, and the last error was: %v", missing, w.lastError)
		}
		return nil
	})
	return w
}

// Stop waits for the writes in flight.
func (w *Workload) Stop() *Workload {
	w.stopped.Store(true)
	w.writers.Wait()
	return w
}

// Verify checks that values reflect every acknowledged write. Stop the workload first.
func (w *Workload) Verify(values map[string]string) error {
	for key, want := range w.outcomes {
		if got := values[key]; got != want.acknowledged && got != want.attempted {
			return fmt.Errorf("%s is %q, but %q was acknowledged", key, got, want.acknowledged)
		}
	}
	return nil
}
