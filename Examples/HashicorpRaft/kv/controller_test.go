package kv

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// control starts the controller of the regions "us" and "eu". Neither accepts a batch, so all writes stay queued.
func control(t *testing.T, flags string) *Store {
	t.Helper()
	regions := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(regions.Close)
	config := configure(t, fmt.Sprintf("-controls us=%s -controls eu=%[1]s %s", regions.URL, flags))
	check(t, Init(config))
	s := lead(t, config)
	// StartReplication would ask each member over HTTP whether it has a plug.
	check(t, s.commit(entry{op: opEnable}.encode()))
	check(t, s.StartReplication(context.Background()))
	return s
}

func post(t *testing.T, s *Store, path, body string, want int) []byte {
	t.Helper()
	response := httptest.NewRecorder()
	s.Handler().ServeHTTP(response, httptest.NewRequest("POST", path, strings.NewReader(body)))
	if response.Code != want {
		t.Fatalf("POST %s: got %d %s; want %d", path, response.Code, response.Body, want)
	}
	return response.Body.Bytes()
}

type grant struct{ ValidMs, Backlog int }

func requireGrant(t *testing.T, s *Store, query string, want grant) {
	t.Helper()
	var got grant
	check(t, json.Unmarshal(post(t, s, "/lead?process=1&"+query, "", http.StatusOK), &got))
	if got != want {
		t.Errorf("%s: got %+v; want %+v", query, got, want)
	}
}

func TestALeaseLastsTwelveSecondsByDefault(t *testing.T) {
	t.Parallel()
	requireGrant(t, control(t, ""), "region=us", grant{ValidMs: 12000})
}

// promoteWithBacklog returns a controller whose primary is "eu", with one write of "us" in its queue.
func promoteWithBacklog(t *testing.T) *Store {
	t.Helper()
	s := control(t, "-lease 200ms")
	post(t, s, "/append?except=us", unversionedWrite(1), http.StatusOK)
	post(t, s, "/holdfast", `heartbeat {"region":"eu"}`, http.StatusOK)
	post(t, s, "/holdfast", `fail {"region":"us","to":"eu","force":true}`, http.StatusOK)
	return s
}

func unversionedWrite(sequence int) string {
	return fmt.Sprintf(`{"origin":"us","incarnation":1,"sequence":%d,"key":"k","value":"v"}`+"\n", sequence)
}

func TestAKeeperCanWaiveTheWaitForItsBacklog(t *testing.T) {
	t.Parallel()
	s := promoteWithBacklog(t)
	requireGrant(t, s, "region=eu", grant{Backlog: 1})
	requireGrant(t, s, "region=eu&waitsForBacklog=false", grant{ValidMs: 200, Backlog: 1})
	post(t, s, "/lead?region=eu&waitsForBacklog=no", "", http.StatusBadRequest)
}

func TestALateWriteWithoutAVersionIsQueuedOnlyIfItCommutes(t *testing.T) {
	t.Parallel()
	s := promoteWithBacklog(t)
	for i, query := range []string{"except=us", "except=us&commutes=true"} {
		post(t, s, "/append?"+query, unversionedWrite(2+i), http.StatusOK)
		h, err := s.health()
		check(t, err)
		for _, r := range h.Regions {
			if want := uint64(1 + i); r.Region == "eu" && r.Entries != want {
				t.Errorf("%s: the queue of eu has %d writes; want %d", query, r.Entries, want)
			}
		}
	}
}
