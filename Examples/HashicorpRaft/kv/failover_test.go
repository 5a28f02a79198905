package kv

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestTheLeasesAndTheOutboxUseTheTokenAndTheAuthority(t *testing.T) {
	t.Parallel()
	appends := make(chan string, 1)
	controller := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer secret":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/lead":
			fmt.Fprint(w, `{"actingPrimary":"eu","epoch":7,"validMs":60000,"againMs":100,"asksDrained":false}`)
		case r.ContentLength > 0:
			select {
			case appends <- r.URL.String():
			default:
			}
		}
	}))
	t.Cleanup(controller.Close)
	dir := t.TempDir()
	headers, authority := filepath.Join(dir, "headers"), filepath.Join(dir, "ca.pem")
	check(t, os.WriteFile(headers, []byte("Authorization: Bearer secret\n"), 0o600))
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: controller.Certificate().Raw})
	check(t, os.WriteFile(authority, certificate, 0o600))

	const flags = "-region eu -controller %s/ -controller-headers %s -controller-authority %s"
	config := configure(t, fmt.Sprintf(flags, controller.URL, headers, authority))
	check(t, Init(config))
	s := lead(t, config)
	// StartReplication would ask each member over HTTP whether it has a plug.
	check(t, s.commit(entry{op: opEnable}.encode()))
	check(t, s.StartReplication(context.Background()))

	var refusal *NoLeaseError
	err := s.Set("key", "value")
	for deadline := time.Now().Add(30 * time.Second); errors.As(err, &refusal) && time.Now().Before(deadline); {
		time.Sleep(50 * time.Millisecond)
		err = s.Set("key", "value")
	}
	check(t, err)
	if epoch := s.fsm.copyState().Versions["key"].Epoch; epoch != 7 {
		t.Errorf("the write has epoch %d; want that of the lease, 7", epoch)
	}
	select {
	case got := <-appends:
		if want := "/append?except=eu"; got != want {
			t.Errorf("the outbox delivers to %s; want %s", got, want)
		}
	case <-time.After(30 * time.Second):
		t.Error("the outbox delivers nothing")
	}
}
