package cluster

import (
	"fmt"
	"time"

	"example.com/raftkv/version"
)

// Counts are the totals that a member reports at /status.
type Counts struct{ Queued, Received, Outdated, Duplicates uint64 }

// Counts returns what the member has applied so far.
func (m *Member) Counts() Counts {
	var status struct{ Counts Counts }
	m.cluster.Check(m.Do("GET", "/status", "", &status))
	return status.Counts
}

// Verify waits until the queues are empty, and returns the keys. It requires that:
//
//   - every member of every region has the same keys and values, which reflect all acknowledged writes of the loads;
//   - every member has applied each write of the other regions exactly once;
//   - no two regions have accepted writes at the same time, if there is a controller;
//   - the plugs are healthy and agree.
//
// Stop the loads first.
func (d *Deployment) Verify(loads ...Load) (values map[string]string) {
	d.t.Helper()
	// A write whose client got an error can still be on its way, so the first comparison need not be the last.
	d.Await("equal regions", func() error {
		if err := d.checkDrained(); err != nil {
			return err
		}
		if err := d.checkCounts(); err != nil {
			return err
		}
		first := d.Regions[0].Members[0]
		values = first.Values()
		for _, r := range d.Regions {
			for _, m := range r.Members {
				if count := differences(m.Values(), values); count > 0 {
					return fmt.Errorf("%d keys differ between %s and %s", count, m.Name, first.Name)
				}
			}
		}
		return nil
	})
	for _, load := range loads {
		for _, w := range load {
			d.Check(w.Verify(values))
		}
	}
	if d.kind != NoController {
		d.Check(d.checkOneWriter(loads))
	}
	for _, r := range d.Regions {
		r.verifyPlugs()
	}
	if d.controller != nil {
		d.controller.verifyPlugs()
	}
	return values
}

// checkDrained follows the direction of the writes, so that it cannot miss one that moves from one queue to the next.
func (d *Deployment) checkDrained() error {
	var queues []Queue
	for _, r := range d.Regions {
		queues = append(queues, r.Leader().queues()...)
	}
	if d.kind != NoController {
		queues = append(queues, d.Health().Regions...)
	}
	for _, queue := range queues {
		if queue.Entries > 0 || queue.Dead > 0 || queue.NeedsResync {
			return fmt.Errorf("a queue is %+v", queue)
		}
	}
	return nil
}

// checkCounts detects what the values cannot show, because the versions make a write that is applied twice harmless.
func (d *Deployment) checkCounts() error {
	for _, r := range d.Regions {
		var sent uint64
		for _, other := range d.Others(r) {
			sent += other.Leader().Counts().Queued + d.lost[other].Queued
		}
		for _, m := range r.Members {
			if received := m.Counts().Received + d.lost[r].Received; received != sent {
				return fmt.Errorf("%s has applied %d writes, but the others have sent %d", m.Name, received, sent)
			}
		}
	}
	return nil
}

// A tenure is the time in which clients have seen a region accept writes in one epoch.
type tenure struct {
	region                  string
	firstAnswered, lastSent time.Time
}

// checkOneWriter requires that each epoch has one region, and that no write which was sent after the first success of a
// later epoch has succeeded. The times are the clients', so the check does not depend on the members' leases.
func (d *Deployment) checkOneWriter(loads []Load) error {
	var versions version.Table
	d.Check(d.Regions[0].Members[0].Do("GET", "/versions", "", &versions))
	tenures := map[uint64]tenure{}
	for _, load := range loads {
		for r, w := range load {
			for key, write := range w.outcomes {
				if write.answered.IsZero() {
					continue
				}
				epoch := versions[key].Epoch
				t, found := tenures[epoch]
				if found && t.region != r.Name {
					return fmt.Errorf("both %s and %s have accepted writes in epoch %d", t.region, r.Name, epoch)
				}
				t.region = r.Name
				if !found || write.answered.Before(t.firstAnswered) {
					t.firstAnswered = write.answered
				}
				if write.sent.After(t.lastSent) {
					t.lastSent = write.sent
				}
				tenures[epoch] = t
			}
		}
	}
	for epoch, old := range tenures {
		for laterEpoch, later := range tenures {
			if overlap := old.lastSent.Sub(later.firstAnswered); laterEpoch > epoch && overlap > 0 {
				return fmt.Errorf("%s and %s have both accepted writes for %v", old.region, later.region, overlap)
			}
		}
	}
	return nil
}
