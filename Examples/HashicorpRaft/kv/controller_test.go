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
