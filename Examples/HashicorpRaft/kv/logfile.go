package kv

import (
	"log"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/boltdb/bolt"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

const (
	// A log file is rewritten if it is larger than shrinkAboveBytes, and mostly empty.
	shrinkAboveBytes = 8 << 20
	// The engine waits for the copy, so it must be short.
	shrinkLiveBytesMax = 32 << 20
)

// A logFile is a BoltDB log that shrinks. The log grows while an outage postpones the snapshots. BoltDB never returns
// that space, and writes the list of its free pages in each commit, so every later entry would cost more.
type logFile struct {
	path string
	// The lock of this file makes a second process wait, which BoltDB's cannot do while its file is replaced.
	owner *os.File
	// Replacing the store takes the lock exclusively.
	lock  sync.RWMutex
	store *raftboltdb.BoltStore
}

func openLogFile(path string) (_ *logFile, err error) {
	f := &logFile{path: path}
	if f.owner, err = os.OpenFile(path+".lock", os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(f.owner.Fd()), syscall.LOCK_EX); err == nil {
		f.store, err = raftboltdb.NewBoltStore(path)
	}
	if err != nil {
		f.owner.Close()
		return nil, err
	}
	// A crash during a copy leaves it behind.
	_ = os.Remove(path + ".new")
	return f, nil
}

func (f *logFile) Close() error {
	defer f.use()()
	defer f.owner.Close()
	return f.store.Close()
}

func (f *logFile) use() func() {
	f.lock.RLock()
	return f.lock.RUnlock
}

func (f *logFile) FirstIndex() (uint64, error)         { defer f.use()(); return f.store.FirstIndex() }
func (f *logFile) LastIndex() (uint64, error)          { defer f.use()(); return f.store.LastIndex() }
func (f *logFile) GetLog(i uint64, to *raft.Log) error { defer f.use()(); return f.store.GetLog(i, to) }
func (f *logFile) StoreLog(entry *raft.Log) error      { defer f.use()(); return f.store.StoreLog(entry) }
func (f *logFile) StoreLogs(entries []*raft.Log) error {
	defer f.use()()
	return f.store.StoreLogs(entries)
}
func (f *logFile) Get(key []byte) ([]byte, error) { defer f.use()(); return f.store.Get(key) }
func (f *logFile) Set(key, value []byte) error    { defer f.use()(); return f.store.Set(key, value) }
func (f *logFile) GetUint64(key []byte) (uint64, error) {
	defer f.use()()
	return f.store.GetUint64(key)
}
func (f *logFile) SetUint64(key []byte, n uint64) error {
	defer f.use()()
	return f.store.SetUint64(key, n)
}

// DeleteRange deletes entries, and rewrites the file if little remains in it.
func (f *logFile) DeleteRange(first, last uint64) error {
	f.lock.Lock()
	defer f.lock.Unlock()
	if err := f.store.DeleteRange(first, last); err != nil || !f.isSparse() {
		return err
	}
	if err := f.shrink(); err != nil {
		// The member could store nothing more, and a restart opens the file again.
		log.Printf("cannot reopen %s, so this member exits: %v", f.path, err)
		os.Exit(exitIOError)
	}
	return nil
}

// shrink replaces the file, and returns an error only if the store is closed afterwards.
func (f *logFile) shrink() (err error) {
	if err := f.store.Close(); err != nil {
		return err
	}
	if err := rewriteBolt(f.path); err != nil {
		log.Printf("cannot shrink %s: %v", f.path, err)
	}
	// Until the name is durable, a power failure could bring the old file back, without the next entries.
	if err := syncDir(filepath.Dir(f.path)); err != nil {
		return err
	}
	f.store, err = raftboltdb.NewBoltStore(f.path)
	return err
}

// isSparse reports whether the entries take less than an eighth of a large file.
func (f *logFile) isSparse() bool {
	info, err := os.Stat(f.path)
	if err != nil || info.Size() <= shrinkAboveBytes {
		return false
	}
	first, firstErr := f.store.FirstIndex()
	last, lastErr := f.store.LastIndex()
	if firstErr != nil || lastErr != nil {
		return false
	}
	var live int64
	for index := first; index != 0 && index <= last; index++ {
		var entry raft.Log
		if f.store.GetLog(index, &entry) != nil {
			return false
		}
		const overhead = 128
		if live += int64(len(entry.Data)) + overhead; live > info.Size()/8 || live > shrinkLiveBytesMax {
			return false
		}
	}
	return true
}

// rewriteBolt replaces a closed BoltDB file with a synced copy that has no free pages.
func rewriteBolt(path string) error {
	source, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer source.Close()
	defer os.Remove(path + ".new")
	target, err := bolt.Open(path+".new", 0o600, nil)
	if err != nil {
		return err
	}
	defer target.Close()
	err = source.View(func(from *bolt.Tx) error {
		return target.Update(func(to *bolt.Tx) error {
			return from.ForEach(func(name []byte, rows *bolt.Bucket) error {
				bucket, err := to.CreateBucket(name)
				if err != nil {
					return err
				}
				return rows.ForEach(bucket.Put)
			})
		})
	})
	if err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}
