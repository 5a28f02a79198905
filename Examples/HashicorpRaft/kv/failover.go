package kv

// This file has what a region adds to the one-way queue in order to fail over. controller.go has the other side.

import (
	"encoding/json"
	"errors"
	"flag"
	"net/http"

	"example.com/raftkv/holdfast"
)

// controllerQueue is the only queue in the plug of a region that has a controller. The plug derives the sink of
// this name from the controller's URL and credentials.
const controllerQueue = "controller"

// primaryHeader names the last known primary in the response to a write that was refused for lack of a lease.
const primaryHeader = "Primary-Region"

// A NoLeaseError means that a write has not begun, and that the client should try the primary region.
type NoLeaseError struct {
	Primary string // the last known primary, or ""
	Reason  string
}

func (e *NoLeaseError) Error() string { return "this region holds no lease: " + e.Reason }

func registerControllerFlags(flags *flag.FlagSet, controller *holdfast.Endpoint) {
	flags.StringVar(&controller.URL, "controller", "", "take leases from this `URL`, and send each change through it")
	flags.StringVar(&controller.HeadersFile, "controller-headers", "",
		"a `file` with headers for the controller, such as 'Authorization: Bearer TOKEN'")
	flags.StringVar(&controller.Authority, "controller-authority", "",
		"a `file` with the certificate authority of the controller")
	flags.StringVar(&controller.Certificate, "controller-certificate", "",
		"a `file` with the client certificate for the controller")
	flags.StringVar(&controller.Key, "controller-key", "", "a `file` with the key of that certificate")
}

// controlled makes the plug an outbox. The controller keeps the queues of the other regions, so that it knows which
// writes each of them lacks when it chooses a primary.
func (l *Layout) controlled() *Replication {
	return &Replication{
		Local:      l.region,
		Remote:     []string{controllerQueue},
		Controller: &holdfast.Controller{Endpoint: l.controller, Region: l.region},
	}
}

func (s *Store) hasController() bool {
	return s.config.Replication != nil && s.config.Replication.Controller != nil
}

// withLease calls commit with the lease's epoch, or with 0 in a region without a controller.
func (s *Store) withLease(commit func(epoch uint64) error) error {
	if !s.hasController() {
		return commit(0)
	}
	err := s.fsm.plug.WithLease(commit)
	var refusal *holdfast.Error
	if errors.As(err, &refusal) && refusal.Code == holdfast.ErrNotLeader {
		return &NoLeaseError{Primary: refusal.Region(), Reason: refusal.Message}
	}
	return err
}

// servePrimary succeeds only on a member that would begin a write now, so it is the health check of a load balancer
// that spans the regions.
func (s *Store) servePrimary(w http.ResponseWriter) error {
	if err := s.Ready(); err != nil {
		return err
	}
	return s.withLease(func(epoch uint64) error {
		return json.NewEncoder(w).Encode(map[string]uint64{"epoch": epoch})
	})
}

// nameThePrimary tells the client of a refused write where to try next.
func nameThePrimary(header http.Header, err error) {
	var refusal *NoLeaseError
	if errors.As(err, &refusal) && refusal.Primary != "" {
		header.Set(primaryHeader, refusal.Primary)
	}
}
