package holdfast

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
)

// soloEngine is the log of a cluster with one member.
type soloEngine struct {
	plug  *Plug
	mu    sync.Mutex
	index uint64
}

func (e *soloEngine) IsLeading() bool { return true }

func (e *soloEngine) Propose(entry []byte) error {
	return e.commit(func(index uint64) error { return e.plug.Apply(index, entry) })
}

func (e *soloEngine) commit(apply func(index uint64) error) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.index++
	return apply(e.index)
}

var regions = []string{"eu", "ap"}

func open(t *testing.T) (*Plug, *soloEngine) {
	log := func(_ int, line string) { t.Log(line) }
	plug, err := Open(Options{Path: filepath.Join(t.TempDir(), "plug"), Cluster: "test", Name: "n1", Log: log})
	check(t, err)
	t.Cleanup(plug.Close)
	engine := &soloEngine{plug: plug}
	check(t, plug.Connect(engine))
	check(t, plug.Call("create", Fields{"local": "us", "regions": []string{"us", "eu", "ap"}}, nil))
	return plug, engine
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEveryFieldOfAWriteReachesEveryRegion(t *testing.T) {
	plug, engine := open(t)
	writes := []Write{
		{Key: []byte("a"), Value: []byte{0, 255}, Clock: []byte("clock"), TimestampMs: 7},
		{Kind: Delete, Key: []byte("bb")},
	}
	timeMs, err := plug.CheckAppend(writes, regions)
	check(t, err)
	var appended uint64
	check(t, engine.commit(func(index uint64) error {
		appended = index
		return plug.ApplyAppend(index, timeMs, writes, regions)
	}))
	if durable, err := plug.Sync(); err != nil || durable < appended {
		t.Fatalf("Sync() = %d, %v; want at least %d", durable, err, appended)
	}

	type line struct {
		Kind, Key, ValueBase64, ClockBase64 string
		TimestampMs                         int64
	}
	want := []line{{"put", "a", "AP8=", "Y2xvY2s=", 7}, {"delete", "bb", "", "", 0}}
	for _, region := range regions {
		response, err := plug.CallRaw(`batch {"region":"` + region + `"}`)
		check(t, err)
		lines := strings.Split(strings.TrimSpace(response), "\n")[1:]
		got := make([]line, len(lines))
		for i := range lines {
			check(t, json.Unmarshal([]byte(lines[i]), &got[i]))
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s has %v; want %v", region, got, want)
		}
	}
}

func TestARefusedAppendHasACode(t *testing.T) {
	plug, _ := open(t)
	for _, test := range []struct {
		keyBytes int
		region   string
		want     Code
	}{{1, "mars", ErrUnknownRegion}, {1, "eu\x00", ErrMalformedRequest}, {1 << 16, "eu", ErrTooLarge}} {
		_, err := plug.CheckAppend([]Write{{Key: make([]byte, test.keyBytes)}}, []string{test.region})
		if !errors.Is(err, test.want) {
			t.Errorf("got %v; want %v", err, test.want)
		}
	}
}

func TestAnAppendDoesNotAllocate(t *testing.T) {
	plug, _ := open(t)
	key := []byte("key")
	allocations := testing.AllocsPerRun(1000, func() {
		_, err := plug.CheckAppend([]Write{{Key: key}}, regions)
		check(t, err)
	})
	if allocations > 0 {
		t.Errorf("a call makes %v allocations", allocations)
	}
}

func TestCloseIsSafeDuringCalls(t *testing.T) {
	plug, _ := open(t)
	const callers = 8
	results := make(chan error, callers)
	var started sync.WaitGroup
	started.Add(callers)
	for i := 0; i < callers; i++ {
		go func() {
			err := plug.Call("health", nil, nil)
			started.Done()
			for err == nil {
				err = plug.Call("health", nil, nil)
			}
			results <- err
		}()
	}
	started.Wait()
	plug.Close()
	for i := 0; i < callers; i++ {
		if err := <-results; !errors.Is(err, ErrClosed) {
			t.Errorf("got %v; want %v", err, ErrClosed)
		}
	}
}
