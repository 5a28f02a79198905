package kv

import (
	"context"
	"log"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// hangLimit is how long a small write to the log may take.
	hangLimit = 5 * time.Second
	// A large write gets more time, at rates that any working disk exceeds.
	slowestBytesPerSecond   = 2 << 20
	slowestDeletesPerSecond = 2000

	watchInterval = 250 * time.Millisecond
	exitIOError   = 74 // EX_IOERR of sysexits.h
)

type logStore interface {
	raft.LogStore
	raft.StableStore
}

// A watchedLog notices a write that hangs. hashicorp/raft sends its heartbeats without touching the disk, so a leader
// whose disk hangs stays the leader, and its cluster commits nothing until that process ends.
type watchedLog struct {
	logStore
	// The store has one writer at a time anyway. Waiting here keeps a small write from being timed behind a large one.
	writing sync.Mutex
	// ticksLeft is the time that remains for the write in progress, or nil. It counts the watcher's ticks instead of
	// reading a clock, so that the time for which the whole process was frozen does not count.
	ticksLeft atomic.Pointer[int64]
}

func (l *watchedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l *watchedLog) StoreLogs(entries []*raft.Log) error {
	var bytes int
	for _, entry := range entries {
		bytes += len(entry.Data)
	}
	extra := time.Duration(bytes) * time.Second / slowestBytesPerSecond
	return l.write(extra, func() error { return l.logStore.StoreLogs(entries) })
}

func (l *watchedLog) DeleteRange(first, last uint64) error {
	var extra time.Duration
	if last > first {
		extra = time.Duration(last-first) * (time.Second / slowestDeletesPerSecond)
	}
	return l.write(extra, func() error { return l.logStore.DeleteRange(first, last) })
}

func (l *watchedLog) Set(key, value []byte) error {
	return l.write(0, func() error { return l.logStore.Set(key, value) })
}

func (l *watchedLog) SetUint64(key []byte, value uint64) error {
	return l.write(0, func() error { return l.logStore.SetUint64(key, value) })
}

func (l *watchedLog) write(extra time.Duration, perform func() error) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	ticks := int64((hangLimit + extra) / watchInterval)
	l.ticksLeft.Store(&ticks)
	defer l.ticksLeft.Store(nil)
	return perform()
}

// tick reports whether the write in progress has used up its time. Only one goroutine may call it.
func (l *watchedLog) tick() (hangs bool) {
	left := l.ticksLeft.Load()
	if left == nil {
		return false
	}
	*left--
	return *left < 0
}

// exitOnHang ends the process when a write hangs. An orderly shutdown would wait for that write.
func (l *watchedLog) exitOnHang(ctx context.Context) {
	// A ticker drops the ticks that a frozen process has missed.
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for !l.tick() {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
	// The message may go to the same disk.
	time.AfterFunc(time.Second, func() { os.Exit(exitIOError) })
	log.Print("a write to the Raft log hangs; this member exits, so that the others can elect a leader")
	shutDownSockets()
	os.Exit(exitIOError)
}

// shutDownSockets makes peers and clients fail at once. The kernel keeps a process's sockets open until its last thread
// has ended, and the thread of the hung write ends only when the disk returns.
func shutDownSockets() {
	descriptors, _ := os.ReadDir("/proc/self/fd")
	for _, descriptor := range descriptors {
		// The standard streams can be sockets that other processes share. For a file, the call fails without effect.
		if number, err := strconv.Atoi(descriptor.Name()); err == nil && number > syscall.Stderr {
			syscall.Shutdown(number, syscall.SHUT_RDWR)
		}
	}
}
