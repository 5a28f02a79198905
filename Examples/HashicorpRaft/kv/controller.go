package kv

// This file makes a cluster the failover controller of the regions. failover.go has their side.

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"example.com/raftkv/holdfast"
)

// defaultLease is the duration of a lease in a new deployment. Writes begin only in the first half of a lease, so that
// half must outlast an election in the controller.
const defaultLease = 12 * time.Second

// controlling gives the plug a queue for every region, because any of them can become a secondary.
func (l *Layout) controlling() *Replication {
	r := &Replication{Local: l.controls[0].region, Sinks: map[string]holdfast.Endpoint{}, IsController: true}
	r.Lease = l.lease
	for i, controlled := range l.controls {
		r.Sinks[controlled.region] = holdfast.Endpoint{URL: controlled.url.String()}
		if i > 0 {
			r.Remote = append(r.Remote, controlled.region)
		}
	}
	return r
}

func (s *Store) isController() bool {
	return s.config.Replication != nil && s.config.Replication.IsController
}

// routeController serves the two routes of holdfast-node that a region needs, so either can be its controller.
//
// A region's own cluster does not serve them. Its plug knows nothing of the other regions' plugs, so each region would
// grant itself a lease.
func (s *Store) routeController(w http.ResponseWriter, r *http.Request) error {
	if err := s.requireQueues(); err != nil {
		return err
	}
	switch r.Method + " " + r.URL.Path {
	case "POST /lead":
		return s.serveLease(w, r)
	case "POST /append":
		return s.serveAppend(w, r)
	default:
		http.NotFound(w, r)
		return nil
	}
}

func (s *Store) serveLease(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	fields := holdfast.Fields{"region": query.Get("region")}
	for _, name := range []string{"process", "drained", "epochSeen", "cluster", "nonce"} {
		if !query.Has(name) {
			continue
		}
		number, err := strconv.ParseUint(query.Get(name), 10, 64)
		if err != nil {
			return fmt.Errorf("%w: %s must be a number", ErrInvalid, name)
		}
		fields[name] = number
	}
	if err := forwardFlag(query, "waitsForBacklog", fields); err != nil {
		return err
	}
	// The response is passed on unchanged, so that the keeper gets every field, such as "backlog".
	var grant json.RawMessage
	if err := s.fsm.plug.Call("lease", fields, &grant); err != nil {
		return err
	}
	w.Write(grant)
	return nil
}

// serveAppend queues a batch from a region's outbox. The writes keep their identities, so the queues skip a repeated
// batch. The request names no epoch, because the late writes of a demoted primary must be accepted.
func (s *Store) serveAppend(w http.ResponseWriter, r *http.Request) error {
	lines, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodyBytes))
	if err != nil {
		return err
	}
	if r.Header.Get("Holdfast-Probe") != "" {
		return s.Ready()
	}
	query := r.URL.Query()
	fields := holdfast.Fields{}
	if query.Has("except") {
		fields["except"] = query.Get("except")
	}
	if query.Has("region") {
		fields["regions"] = query["region"]
	}
	if err := forwardFlag(query, "commutes", fields); err != nil {
		return err
	}
	header, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	_, err = s.fsm.plug.CallRaw(fmt.Sprintf("append %s\n%s", header, lines))
	return err
}

// forwardFlag copies a Boolean parameter into the fields of a request, if the query has it.
func forwardFlag(query url.Values, name string, fields holdfast.Fields) error {
	if !query.Has(name) {
		return nil
	}
	value := query.Get(name)
	if value != "true" && value != "false" {
		return fmt.Errorf("%w: %s must be true or false", ErrInvalid, name)
	}
	fields[name] = value == "true"
	return nil
}
