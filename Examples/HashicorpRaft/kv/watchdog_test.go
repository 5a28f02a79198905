package kv

import (
	"context"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// slowLog calls wait in place of each write.
type slowLog struct {
	logStore
	wait func()
}

func (l slowLog) StoreLogs([]*raft.Log) error      { l.wait(); return nil }
func (l slowLog) DeleteRange(uint64, uint64) error { l.wait(); return nil }
func (l slowLog) Set(_, _ []byte) error            { l.wait(); return nil }
func (l slowLog) SetUint64([]byte, uint64) error   { l.wait(); return nil }

func TestAWriteGetsTimeInProportionToItsSize(t *testing.T) {
	var l watchedLog
	var allowed time.Duration
	l.logStore = slowLog{wait: func() {
		for allowed = 0; allowed < time.Hour && !l.tick(); {
			allowed += watchInterval
		}
	}}
	large := &raft.Log{Data: make([]byte, 10<<20)}
	for _, test := range []struct {
		name  string
		write func() error
		want  time.Duration
	}{
		{"a small entry", func() error { return l.StoreLog(&raft.Log{}) }, 5 * time.Second},
		{"a term", func() error { return l.SetUint64(nil, 1) }, 5 * time.Second},
		{"a vote", func() error { return l.Set(nil, nil) }, 5 * time.Second},
		{"20 MiB", func() error { return l.StoreLogs([]*raft.Log{large, large}) }, 15 * time.Second},
		{"a compaction", func() error { return l.DeleteRange(1, 20001) }, 15 * time.Second},
	} {
		check(t, test.write())
		if allowed != test.want {
			t.Errorf("%s may take %v; want %v", test.name, allowed, test.want)
		}
		if l.tick() {
			t.Errorf("%s is still watched after its end", test.name)
		}
	}
}

func TestAProcessThatWasFrozenDuringAWriteContinues(t *testing.T) {
	const childVariable = "RAFTKV_FROZEN_CHILD"
	if os.Getenv(childVariable) != "" {
		l := watchedLog{logStore: slowLog{wait: func() {
			// The watcher sees the write before the freeze.
			time.Sleep(2 * watchInterval)
			check(t, syscall.Kill(os.Getpid(), syscall.SIGSTOP))
			// It also sees the write after the thaw, whenever the signal takes effect.
			for i := 0; i < 4; i++ {
				time.Sleep(watchInterval)
			}
		}}}
		go l.exitOnHang(context.Background())
		check(t, l.StoreLog(&raft.Log{}))
		return
	}
	t.Parallel()
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1")
	check(t, child.Start())
	var status syscall.WaitStatus
	_, err := syscall.Wait4(child.Process.Pid, &status, syscall.WUNTRACED, nil)
	check(t, err)
	time.Sleep(hangLimit + time.Second)
	check(t, child.Process.Signal(syscall.SIGCONT))
	check(t, child.Wait())
}
