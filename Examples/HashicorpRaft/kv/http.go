package kv

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"example.com/raftkv/holdfast"
	"example.com/raftkv/receiver"
)

// maxBodyBytes leaves room for the plug's entries, which have up to 1 MiB.
const maxBodyBytes = 2 << 20

type status struct {
	Leader    string `json:"leader"`
	LastIndex uint64 `json:"lastIndex"`
	HasPlug   bool   `json:"hasPlug"`
	Counts    Counts `json:"counts"`
}

// Handler serves clients, operators and the other members. It has no authentication.
func (s *Store) Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.route(w, r); err != nil {
			nameThePrimary(w.Header(), err)
			http.Error(w, err.Error(), statusCode(err))
		}
	})
}

func statusCode(err error) int {
	var tooLarge *http.MaxBytesError
	var noLease *NoLeaseError
	switch {
	case errors.Is(err, ErrInvalid), errors.Is(err, holdfast.ErrMalformedRequest):
		return http.StatusBadRequest
	case errors.Is(err, ErrFenced), errors.As(err, &noLease):
		return http.StatusConflict
	case errors.As(err, &tooLarge), errors.Is(err, holdfast.ErrTooLarge):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, holdfast.ErrFull):
		return http.StatusTooManyRequests
	case errors.Is(err, holdfast.ErrNotProposed), errors.Is(err, raft.ErrNotLeader):
		return http.StatusMisdirectedRequest
	default:
		return http.StatusServiceUnavailable
	}
}

// route serves what every cluster has, and leaves the rest to routeRegion or routeController.
func (s *Store) route(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	switch r.Method + " " + r.URL.Path {
	case "GET /status":
		return json.NewEncoder(w).Encode(status{
			Leader:    s.leaderID(),
			LastIndex: s.raft.LastIndex(),
			HasPlug:   s.fsm.plug != nil,
			Counts:    s.fsm.counts(),
		})
	case "GET /ready":
		return s.Ready()
	case "GET /metrics":
		return s.serveMetrics(w)
	case "POST /members":
		return s.AddMember(query.Get("http"), query.Get("raft"))
	case "DELETE /members":
		return s.RemoveMember(query.Get("http"))
	case "POST /replication":
		return s.StartReplication(r.Context())
	case "POST /holdfast":
		return s.serveCall(w, r)
	case "POST /raft/snapshot":
		return s.raft.Snapshot().Error()
	case "POST /raft/entries":
		return s.serveForwarded(w, r)
	}
	if s.isController() {
		return s.routeController(w, r)
	}
	return s.routeRegion(w, r)
}

func (s *Store) routeRegion(w http.ResponseWriter, r *http.Request) error {
	if strings.HasPrefix(r.URL.Path, "/keys/") {
		return s.serveKey(w, r, strings.TrimPrefix(r.URL.Path, "/keys/"))
	}
	switch r.Method + " " + r.URL.Path {
	case "GET /keys":
		return json.NewEncoder(w).Encode(s.fsm.copyState().Values)
	case "GET /versions":
		return json.NewEncoder(w).Encode(s.fsm.copyState().Versions)
	case "POST /batches":
		receiver.Handler{Commit: s.commitBatch, Ready: s.Ready}.ServeHTTP(w, r)
	case "GET /primary":
		return s.servePrimary(w)
	case "GET /epoch":
		return s.serveEpoch(w, r.URL.Query().Get("sender"))
	case "POST /resync":
		return s.Resync(r.Context())
	case "GET /backup":
		return s.serveBackup(w, r)
	case "POST /restore":
		epoch, err := readEpochSeen(r)
		if err != nil {
			return err
		}
		return s.Restore(r.Body, epoch)
	case "POST /restore-current":
		epoch, err := readEpochSeen(r)
		if err != nil {
			return err
		}
		return s.RollBackToCurrent(epoch)
	default:
		http.NotFound(w, r)
	}
	return nil
}

func readEpochSeen(r *http.Request) (uint64, error) {
	epoch, err := strconv.ParseUint(r.URL.Query().Get("epoch"), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: pass the highest epoch that a region has seen as ?epoch=N", ErrInvalid)
	}
	return epoch, nil
}

// serveEpoch responds with the highest epoch of a sender's batches, which that sender needs for a rollback.
func (s *Store) serveEpoch(w http.ResponseWriter, sender string) error {
	if sender == "" {
		return fmt.Errorf("%w: pass the name of the sending cluster as ?sender=NAME", ErrInvalid)
	}
	// A member that has just started has not applied its log yet, and would report an epoch that is too low.
	if err := s.raft.Barrier(timeout).Error(); err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(s.fsm.copyState().Received.Epochs[sender])
}

func (s *Store) serveKey(w http.ResponseWriter, r *http.Request, key string) error {
	switch r.Method {
	case http.MethodPut:
		value, err := readBody(w, r)
		if err != nil {
			return err
		}
		return s.Set(key, string(value))
	case http.MethodDelete:
		return s.Delete(key)
	case http.MethodGet:
		if value, found := s.Get(key); found {
			io.WriteString(w, value)
		} else {
			http.NotFound(w, r)
		}
	default:
		w.Header().Set("Allow", "GET, PUT, DELETE")
		w.WriteHeader(http.StatusMethodNotAllowed)
	}
	return nil
}

// serveBackup finishes the backup before it responds, so that a failed one cannot have the status 200.
func (s *Store) serveBackup(w http.ResponseWriter, r *http.Request) error {
	file, err := os.CreateTemp(s.fsm.scratch, "backup")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := s.Backup(file); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/gzip")
	http.ServeContent(w, r, "", time.Time{}, file)
	return nil
}

// serveMetrics responds with the metrics of this member's plug, in the text format of Prometheus.
func (s *Store) serveMetrics(w http.ResponseWriter) error {
	if s.fsm.plug == nil {
		return errNoPlug
	}
	var metrics struct{ Text string }
	if err := s.fsm.plug.Call("metrics", nil, &metrics); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	io.WriteString(w, metrics.Text)
	return nil
}

func (s *Store) serveCall(w http.ResponseWriter, r *http.Request) error {
	if s.fsm.plug == nil {
		return errNoPlug
	}
	request, err := readBody(w, r)
	if err != nil {
		return err
	}
	response, err := s.fsm.plug.CallRaw(string(request))
	if err == nil {
		io.WriteString(w, response)
	}
	return err
}

func (s *Store) serveForwarded(w http.ResponseWriter, r *http.Request) error {
	data, err := readBody(w, r)
	if err != nil {
		return err
	}
	// A malformed entry in the log would stop every member.
	e, err := decodeEntry(data)
	if err != nil {
		return err
	}
	// A follower can still take this address for its leader's, although the member has lost its disk since. The plugs'
	// entries must pass earlier than the others, because they create the queues.
	if err := s.requireQueues(); err != nil && !(e.op == opHoldfast && s.fsm.isEnabled()) {
		return fmt.Errorf("%w: %v", holdfast.ErrNotProposed, err)
	}
	return s.commit(data)
}

func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodyBytes))
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrInvalid, err)
	}
	return body, nil
}
