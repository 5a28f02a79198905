package region

import (
	"fmt"
	"math/rand"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/boltdb/bolt"
)

func open(t *testing.T, dir string) *Region {
	r, err := Open(filepath.Join(dir, "region.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

func line(incarnation, sequence int, kind, key string) string {
	const format = `{"origin":"us","incarnation":%d,"sequence":%d,"kind":%q,"key":"%s","valueBase64":"dg=="}` + "\n"
	return fmt.Sprintf(format, incarnation, sequence, kind, strings.ReplaceAll(key, "\x00", `\u0000`))
}

func TestBatchesTakeEffectOnceAcrossRestarts(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct {
		name, epoch, body string
		status            int
		values            string
	}{
		{"puts", "1", line(1, 1, "put", "a") + line(1, 2, "put", "b"), 200, "map[a:v b:v]"},
		{"a delete", "1", line(1, 3, "delete", "a"), 200, "map[b:v]"},
		{"a delete of a missing key", "1", line(1, 4, "delete", "a"), 200, "map[b:v]"},
		{"a delayed copy", "1", line(1, 1, "put", "a"), 200, "map[b:v]"},
		{"a truncated batch", "1", line(1, 5, "put", "x") + "{", 400, "map[b:v]"},
		{"an unknown kind", "1", line(1, 5, "merge", "x"), 400, "map[b:v]"},
		{"a new incarnation", "2", line(2, 1, "put", "c"), 200, "map[b:v c:v]"},
		{"a stale epoch", "1", line(1, 5, "put", "x"), 409, "map[b:v c:v]"},
		{"a resync", "2", line(2, 2, "put", ResyncBeginKey) + line(2, 3, "put", "c"), 200, "map[b:v c:v]"},
		{"its end", "2", line(2, 4, "put", "a") + line(2, 5, "put", ResyncEndKey), 200, "map[a:v c:v]"},
	} {
		r := open(t, dir)
		request := httptest.NewRequest(http.MethodPost, "/batches", strings.NewReader(step.body))
		request.Header.Set("Holdfast-Epoch", step.epoch)
		response := httptest.NewRecorder()
		r.ServeHTTP(response, request)
		if values, err := r.Values(); err != nil || response.Code != step.status || fmt.Sprint(values) != step.values {
			t.Fatalf("%s: got %d, %v, %v; want %d, %s", step.name, response.Code, values, err, step.status, step.values)
		}
		r.Close()
	}
}

func TestIdentitiesInAnyOrderAreNewOnceAndMergeIntoOneRange(t *testing.T) {
	const count = 200
	random := rand.New(rand.NewSource(1))
	err := open(t, t.TempDir()).db.Update(func(tx *bolt.Tx) error {
		applied := tx.Bucket(appliedBucket)
		for seen := map[uint64]bool{}; len(seen) < count; {
			sequence := uint64(random.Intn(count))
			if isNew, err := record(applied, identity{"us", 1, sequence}); err != nil || isNew == seen[sequence] {
				return fmt.Errorf("record(%d) = %v, %v", sequence, isNew, err)
			}
			seen[sequence] = true
		}
		name, _ := applied.Cursor().First()
		if last, first := applied.Bucket(name).Cursor().First(); decodeNumber(last)-decodeNumber(first) != count-1 {
			return fmt.Errorf("the first range is %x to %x", first, last)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
