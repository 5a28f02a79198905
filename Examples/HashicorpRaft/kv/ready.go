package kv

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"example.com/raftkv/receiver"
)

const (
	// A member is ready for this long after an entry of its own has passed through the log. The plug's canServe alone
	// would take ten seconds to notice a fault.
	roundTripValidity = 3 * time.Second
	// roundTripInterval limits the entries that health checks add to the log, however many load balancers ask.
	roundTripInterval = 500 * time.Millisecond
	// roundTripWait is how long a health check waits if there is no recent round trip.
	roundTripWait = 2 * time.Second
)

var (
	errNoQuorum = errors.New("this member knows no leader")
	errCutOff   = errors.New("this member's entries do not pass through the log")
	errUnformed = errors.New("this member has no queues, or is still starting; a new cluster needs " +
		"POST /replication, and a member that has lost its disk must start empty and without -bootstrap")
)

// Ready returns nil if a load balancer should send requests to this member. It does not depend on the lease, because a
// secondary must receive batches.
func (s *Store) Ready() error {
	if err := s.requireQueues(); err != nil {
		return err
	}
	if !s.hasQuorum() {
		return errNoQuorum
	}
	// Knowing a leader is not enough: its disk may hang, or this member may be unable to forward entries to it.
	return s.roundTrips.check(s.roundTrip)
}

// requireQueues keeps a member from confirming anything in a log that is not its cluster's. A member that loses its
// disk and is bootstrapped again forms a second cluster under the same address. What that confirms reaches nobody.
//
// Such a log is recognised by its lack of queues. A cluster without a plug has none anyway, so only -init protects it.
func (s *Store) requireQueues() error {
	var isFormed bool
	switch {
	case s.config.Replication == nil:
		return nil
	case s.isController():
		isFormed = s.fsm.isEnabled()
	case s.hasController():
		isFormed = len(s.fsm.regions()) > 0
	default:
		// A cluster that has keys is adopting Holdfast. It keeps serving, and StartReplication queues those keys.
		// A follower may only be lagging, so it leaves the check to the leader, to which it forwards each entry.
		isFormed = len(s.fsm.regions()) > 0 || s.fsm.hasKeys() || s.followsAnother()
	}
	if !isFormed {
		return errUnformed
	}
	return nil
}

// roundTrip commits an entry that changes nothing, and checks the plug if that is connected.
func (s *Store) roundTrip() error {
	if !s.fsm.isEnabled() {
		return s.commitBatch(receiver.Batch{})
	}
	h, err := s.health()
	if err == nil && !h.CanServe {
		err = errors.New("the plug cannot serve; the request 'health' says why")
	}
	return err
}

// roundTrips shares one round trip at a time among all health checks. A member that nobody checks makes none.
type roundTrips struct {
	mu        sync.Mutex
	running   chan struct{} // closed when the round trip in progress ends; nil if there is none
	started   time.Time
	succeeded time.Time
	failure   error // of the last round trip
}

// check responds from a recent round trip if it can, so that one slow commit does not fail a health check.
func (r *roundTrips) check(roundTrip func() error) error {
	running := r.startIfDue(roundTrip)
	if r.result() != nil && running != nil {
		select {
		case <-running:
		case <-time.After(roundTripWait):
		}
	}
	return r.result()
}

func (r *roundTrips) startIfDue(roundTrip func() error) (running <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running == nil && time.Since(r.started) >= roundTripInterval {
		r.running = make(chan struct{})
		r.started = time.Now()
		go func() { r.finish(roundTrip()) }()
	}
	return r.running
}

func (r *roundTrips) finish(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = err
	if err == nil {
		r.succeeded = time.Now()
	}
	close(r.running)
	r.running = nil
}

func (r *roundTrips) result() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case time.Since(r.succeeded) < roundTripValidity:
		return nil
	case r.failure != nil:
		// The cause is not wrapped, because its own status code would not be that of a failed health check.
		return fmt.Errorf("this member is not ready: %v", r.failure)
	default:
		return errCutOff
	}
}
