// Package kv is a key-value store on hashicorp/raft, whose changes reach other regions through Holdfast.
package kv

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/raft"

	"example.com/raftkv/holdfast"
	"example.com/raftkv/version"
)

const (
	maxKeyBytes   = 1 << 10
	maxValueBytes = 64 << 10
	timeout       = 10 * time.Second
)

var (
	// ErrInvalid is wrapped by the errors of requests that must be corrected before they are repeated.
	ErrInvalid = errors.New("invalid request")
	// ErrFenced is wrapped by the errors of writes that had no effect, because their epoch has ended.
	ErrFenced = errors.New("fenced")

	errNoPlug = fmt.Errorf("%w: the member runs without Holdfast; restart it with a remote region", ErrInvalid)
)

// Config describes one member.
type Config struct {
	Dir string
	// Cluster names the Raft cluster in its plug and in the versions of its writes. It must be unique.
	Cluster string
	// Raft.LocalID must be the address at which the member serves Handler, because followers forward entries to it.
	Raft      *raft.Config
	Transport raft.Transport
	// Bootstrap does the work of Init at each start with an empty Dir, even after a lost disk. Use it only in tests.
	Bootstrap bool
	// Replication is nil for a member without a plug, which can receive writes but sends none.
	Replication *Replication
}

// A Store is one member of the cluster.
type Store struct {
	config     Config
	fsm        *fsm
	logs       *logFile
	watched    *watchedLog // the engine's view of logs
	snapshots  *raft.FileSnapshotStore
	raft       *raft.Raft
	roundTrips roundTrips
	cancel     func() // ends the background work
}

// Init prepares the directory of a new cluster's first member. It is a step of its own, because a member that did this
// at each start would form a second cluster after the loss of its disk.
func Init(config Config) error {
	s := newStore(config)
	err := s.open(func() error {
		return raft.BootstrapCluster(config.Raft, s.logs, s.logs, s.snapshots, config.Transport, s.soleVoter())
	})
	if err != nil {
		return fmt.Errorf("initialise %s: %w", config.Dir, err)
	}
	return s.Close()
}

// Open starts a member with the data in its directory. It ends the process if a write to the Raft log hangs.
func Open(config Config) (*Store, error) {
	s := newStore(config)
	if err := s.open(s.startRaft); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	go s.connectWhenEnabled(ctx)
	go s.watched.exitOnHang(ctx)
	go s.snapshotPeriodically(ctx)
	return s, nil
}

func newStore(config Config) *Store {
	s := &Store{config: config, cancel: func() {}}
	s.fsm = &fsm{
		scratch: filepath.Join(config.Dir, "scratch"),
		enabled: make(chan struct{}),
		state:   newState(),
	}
	return s
}

// open opens the member's data, and then calls runEngine. It closes the store if a step fails.
func (s *Store) open(runEngine func() error) error {
	// The plug comes before the engine, which restores a snapshot while it starts.
	for _, step := range []func() error{s.openDir, s.openPlug, runEngine} {
		if err := step(); err != nil {
			s.Close()
			return err
		}
	}
	return nil
}

func (s *Store) openDir() (err error) {
	if err := os.MkdirAll(s.config.Dir, 0o700); err != nil {
		return err
	}
	if s.logs, err = openLogFile(filepath.Join(s.config.Dir, "raft.db")); err != nil {
		return err
	}
	if s.snapshots, err = raft.NewFileSnapshotStore(s.config.Dir, 2, os.Stderr); err != nil {
		return err
	}
	// This process has the log's lock now, so any temporary files are left from a crash.
	if err := os.RemoveAll(s.fsm.scratch); err != nil {
		return err
	}
	return os.Mkdir(s.fsm.scratch, 0o700)
}

func (s *Store) openPlug() (err error) {
	if s.config.Replication == nil {
		return nil
	}
	options := holdfast.Options{
		Path:       filepath.Join(s.config.Dir, "holdfast"),
		Cluster:    s.config.Cluster,
		Name:       plugName(string(s.config.Raft.LocalID)),
		Sinks:      s.config.Replication.Sinks,
		Controller: s.config.Replication.Controller,
		Log:        func(_ int, line string) { log.Print("holdfast: ", line) },
	}
	// The controller must not send heartbeats for a region, because they would hide that region's failure.
	if !s.isController() {
		options.Heartbeat = s.config.Replication.Local
	}
	s.fsm.plug, err = holdfast.Open(options)
	return err
}

// plugName replaces the characters of an address that Holdfast does not allow in a member's name.
func plugName(id string) string {
	return strings.NewReplacer(":", "_", "[", "", "]", "").Replace(id)
}

func (s *Store) startRaft() error {
	s.watched = &watchedLog{logStore: s.logs}
	cache, err := raft.NewLogCache(512, s.watched)
	if err != nil {
		return err
	}
	config := *s.config.Raft
	config.SnapshotThreshold = math.MaxUint64 // See snapshotPeriodically.
	s.raft, err = raft.NewRaft(&config, s.fsm, cache, s.watched, s.snapshots, s.config.Transport)
	if err != nil || !s.config.Bootstrap {
		return err
	}
	err = s.raft.BootstrapCluster(s.soleVoter()).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil
	}
	return err
}

// soleVoter returns a configuration that consists of this member.
func (s *Store) soleVoter() raft.Configuration {
	self := raft.Server{ID: s.config.Raft.LocalID, Address: s.config.Transport.LocalAddr()}
	return raft.Configuration{Servers: []raft.Server{self}}
}

// Close stops the engine, and then the plug. Call it once.
func (s *Store) Close() (err error) {
	s.cancel()
	if s.raft != nil {
		err = s.raft.Shutdown().Error()
	}
	if s.fsm.plug != nil {
		s.fsm.plug.Close()
	}
	if s.logs != nil {
		if closeErr := s.logs.Close(); err == nil {
			err = closeErr
		}
	}
	return err
}

// Get reads this member's copy, which can lack the newest changes.
func (s *Store) Get(key string) (value string, found bool) {
	return s.fsm.get(key)
}

// Set returns when the change is committed, and so will reach the regions. It works on any member. Nothing has changed
// after ErrInvalid, ErrFenced, a NoLeaseError, holdfast.ErrFull or holdfast.ErrNotProposed. After other errors, the
// outcome can be unknown.
func (s *Store) Set(key, value string) error { return s.change(opSet, key, value) }

// Delete removes a key, with the same guarantees as Set.
func (s *Store) Delete(key string) error { return s.change(opDelete, key, "") }

func (s *Store) change(kind op, key, value string) error {
	if err := validate(key, value); err != nil {
		return err
	}
	if err := s.requireQueues(); err != nil {
		return err
	}
	return s.withLease(func(epoch uint64) error { return s.proposeChange(kind, []byte(key), []byte(value), epoch) })
}

// proposeChange applies backpressure before it proposes the entry, because a committed write cannot be refused.
func (s *Store) proposeChange(kind op, key, value []byte, epoch uint64) (err error) {
	// The entry needs a time even without regions, because the replication may start before it is committed.
	v := version.Version{Epoch: epoch, TimeMs: time.Now().UnixMilli(), Writer: s.config.Cluster}
	if regions := s.fsm.regions(); len(regions) > 0 {
		write := holdfast.Write{Key: key, Value: value, Clock: v.Encode()}
		if v.TimeMs, err = s.fsm.plug.CheckAppend([]holdfast.Write{write}, regions); err != nil {
			return err
		}
	}
	return s.propose(entry{op: kind, timeMs: v.TimeMs, args: [][]byte{key, value, v.Encode()}})
}

// validate keeps NUL out of the keys, because the markers of a resync begin with it.
func validate(key, value string) error {
	if key == "" || len(key) > maxKeyBytes || !utf8.ValidString(key) || strings.ContainsRune(key, 0) {
		return fmt.Errorf("%w: a key must have 1 to %d bytes of UTF-8 without NUL", ErrInvalid, maxKeyBytes)
	}
	if len(value) > maxValueBytes || !utf8.ValidString(value) {
		return fmt.Errorf("%w: a value must have at most %d bytes of UTF-8", ErrInvalid, maxValueBytes)
	}
	return nil
}

// AddMember adds a voter. It works on the leader. The new member's plug needs no step of its own.
func (s *Store) AddMember(id, raftAddress string) error {
	if id == "" || raftAddress == "" {
		return fmt.Errorf("%w: a member needs its HTTP address and its Raft address", ErrInvalid)
	}
	return s.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(raftAddress), 0, timeout).Error()
}

// RemoveMember removes a member that you have stopped. It works on the leader.
func (s *Store) RemoveMember(id string) error {
	if err := s.raft.RemoveServer(raft.ServerID(id), 0, timeout).Error(); err != nil || !s.fsm.isEnabled() {
		return err
	}
	// Holdfast would otherwise count the member for ten more minutes.
	return s.fsm.plug.Call("forget", holdfast.Fields{"member": plugName(id)}, nil)
}
