package kv

import (
	"errors"
	"flag"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"example.com/raftkv/version"
)

// configure returns the configuration of a member with these flags, whose Raft runs in memory and elects quickly.
func configure(t *testing.T, flags string) Config {
	t.Helper()
	_, transport := raft.NewInmemTransport("")
	config := Config{Dir: t.TempDir(), Raft: raft.DefaultConfig(), Transport: transport}
	config.Raft.LocalID = "n1"
	config.Raft.LogLevel = "ERROR"
	config.Raft.HeartbeatTimeout = 50 * time.Millisecond
	config.Raft.ElectionTimeout = 50 * time.Millisecond
	config.Raft.LeaderLeaseTimeout = 50 * time.Millisecond
	var layout Layout
	set := flag.NewFlagSet("member", flag.ContinueOnError)
	layout.RegisterFlags(set)
	check(t, set.Parse(strings.Fields("-cluster test "+flags)))
	check(t, layout.Configure(&config))
	return config
}

// lead starts a member that is the only voter of its cluster, and waits for its election.
func lead(t *testing.T, config Config) *Store {
	t.Helper()
	s, err := Open(config)
	check(t, err)
	t.Cleanup(func() { s.Close() })
	for deadline := time.Now().Add(time.Minute); s.raft.Barrier(timeout).Error() != nil; {
		if time.Now().After(deadline) {
			t.Fatal("the member does not become the leader")
		}
		time.Sleep(10 * time.Millisecond)
	}
	return s
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestAWipedMemberThatBootstrapsConfirmsNothing(t *testing.T) {
	nowhere := httptest.NewServer(http.NotFoundHandler())
	defer nowhere.Close()
	clock := version.Version{TimeMs: 1, Writer: "eu"}.Encode()
	forwarded := entry{op: opSet, args: [][]byte{[]byte("key"), []byte("value"), clock}}.encode()
	type request struct {
		method, path, body string
		isProbe            bool
		want               int
	}
	common := []request{{"GET", "/ready", "", false, 503}, {"POST", "/raft/entries", string(forwarded), false, 421}}
	region := []request{
		{"PUT", "/keys/key", "value", false, 503},
		{"POST", "/batches", "", false, 503},
		{"POST", "/batches", "", true, 503},
		{"GET", "/primary", "", false, 503},
	}
	controller := []request{
		{"POST", "/lead?region=us", "", false, 503},
		{"POST", "/append?except=us", "", false, 503},
		{"POST", "/append?except=us", "", true, 503},
	}
	for flags, requests := range map[string][]request{
		"-controller ": region, "-remote eu=": region, "-controls us=": controller,
	} {
		config := configure(t, flags+nowhere.URL)
		config.Bootstrap = true
		s := lead(t, config)
		before := s.raft.LastIndex()
		for _, r := range append(requests, common...) {
			sent := httptest.NewRequest(r.method, r.path, strings.NewReader(r.body))
			if r.isProbe {
				sent.Header.Set("Holdfast-Probe", "1")
			}
			response := httptest.NewRecorder()
			s.Handler().ServeHTTP(response, sent)
			if response.Code != r.want || !strings.Contains(response.Body.String(), errUnformed.Error()) {
				t.Errorf("%s: %s %s: got %d %s; want %d", flags, r.method, r.path, response.Code, response.Body, r.want)
			}
		}
		// With an entry of its own, the member's log could not be merged with that of its cluster.
		if after := s.raft.LastIndex(); after != before {
			t.Errorf("%s: the log has grown from %d to %d", flags, before, after)
		}
	}
}

func TestInitFormsAClusterOnlyInAnEmptyDirectory(t *testing.T) {
	config := configure(t, "")
	check(t, Init(config))
	if err := Init(config); !errors.Is(err, raft.ErrCantBootstrap) {
		t.Errorf("got %v; want %v", err, raft.ErrCantBootstrap)
	}
	check(t, lead(t, config).Ready())
}

func TestReadinessEndsSoonAfterTheLogHangs(t *testing.T) {
	t.Parallel()
	var r roundTrips
	check(t, r.check(func() error { return nil }))
	hung := make(chan struct{})
	defer close(hung)
	var started atomic.Int64
	hang := func() error {
		started.Add(1)
		<-hung
		return nil
	}
	time.Sleep(roundTripValidity)
	for i := 0; i < 2; i++ {
		if err := r.check(hang); !errors.Is(err, errCutOff) {
			t.Fatalf("got %v; want %v", err, errCutOff)
		}
	}
	if count := started.Load(); count != 1 {
		t.Errorf("%d round trips are in progress; want 1", count)
	}
}
