package receiver

import (
	"errors"
	"fmt"
	"math/rand"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
)

func line(origin string, sequence int, kind, key string) string {
	const format = `{"origin":%q,"incarnation":1,"sequence":%d,"kind":%q,"key":%q,"valueBase64":"dg=="}` + "\n"
	return fmt.Sprintf(format, origin, sequence, kind, key)
}

func TestEachWriteOfEachSenderIsAppliedOnce(t *testing.T) {
	ledger := NewLedger()
	var applied string
	handler := Handler{Commit: func(batch Batch) error {
		fresh, err := ledger.Apply(batch)
		for _, w := range fresh {
			applied += w.Key
		}
		return err
	}}
	for _, step := range []struct {
		name, sender, epoch, body string
		status                    int
		applied                   string
	}{
		{"new writes", "us", "1", line("us", 1, "put", "a") + line("us", 2, "delete", "b"), 200, "ab"},
		{"an overlapping batch", "us", "1", line("us", 2, "delete", "b") + line("us", 3, "put", "c"), 200, "c"},
		{"a truncated batch", "us", "1", line("us", 4, "put", "x") + "{", 400, ""},
		{"an unknown kind", "us", "1", line("us", 4, "merge", "x"), 400, ""},
		{"a large batch", "us", "1", line("us", 4, "put", strings.Repeat("x", maxBatchBytes)), 413, ""},
		{"a new epoch", "us", "2", line("us", 9, "put", "d"), 200, "d"},
		{"a stale epoch", "us", "1", line("us", 4, "put", "x"), 409, ""},
		{"another sender with a lower epoch", "ap", "1", line("ap", 1, "put", "e"), 200, "e"},
		{"a sender without a name", "", "1", line("us", 4, "put", "f"), 200, "f"},
	} {
		applied = ""
		request := httptest.NewRequest(http.MethodPost, "/batches?sender="+step.sender, strings.NewReader(step.body))
		request.Header.Set("Holdfast-Epoch", step.epoch)
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		if response.Code != step.status || applied != step.applied {
			t.Fatalf("%s: got %d and %q; want %d and %q", step.name, response.Code, applied, step.status, step.applied)
		}
	}
}

func TestAProbeFailsOnAMemberThatIsNotReady(t *testing.T) {
	for fault, want := range map[error]int{nil: 200, errors.New("no quorum"): 503} {
		request := httptest.NewRequest(http.MethodPost, "/batches", nil)
		request.Header.Set("Holdfast-Probe", "1")
		response := httptest.NewRecorder()
		Handler{Ready: func() error { return fault }}.ServeHTTP(response, request)
		if response.Code != want {
			t.Errorf("with the fault %v: got %d; want %d", fault, response.Code, want)
		}
	}
}

func TestIdentitiesInAnyOrderAreNewOnceAndMergeIntoOneRange(t *testing.T) {
	const count = 200
	random := rand.New(rand.NewSource(1))
	ledger := NewLedger()
	source := Source{"us", 1}
	for seen := map[uint64]bool{}; len(seen) < count; {
		sequence := uint64(random.Intn(count))
		snapshot := ledger.Clone()
		if isNew := ledger.record(source, sequence); isNew == seen[sequence] {
			t.Fatalf("record(%d) = %v", sequence, isNew)
		}
		if snapshot.record(source, sequence) == seen[sequence] {
			t.Fatalf("record(%d) has changed an earlier clone", sequence)
		}
		seen[sequence] = true
	}
	if got, want := ledger.Applied[source], []Range{{0, count - 1}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the ranges are %v; want %v", got, want)
	}
}
