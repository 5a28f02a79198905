package kv

import (
	"bufio"
	"encoding/gob"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// A snapshot is stored as the state in gob, followed by the plug's file. That file is absent until every member has a
// plug, so members with and without one can exchange snapshots during a rolling deploy.
type snapshot struct {
	fsm   *fsm
	state state
}

// Snapshot blocks Apply, so it leaves the plug's part to Persist. That part may then include later entries, which is
// harmless: the plug ignores them when they are replayed.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	return snapshot{f, f.copyState()}, nil
}

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.write(sink); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}

func (s snapshot) write(w io.Writer) error {
	if !s.state.Enabled {
		return gob.NewEncoder(w).Encode(s.state)
	}
	dir, err := os.MkdirTemp(s.fsm.scratch, "snapshot")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	plugPath := filepath.Join(dir, "plug")
	if err := s.fsm.plug.Snapshot(plugPath); err != nil {
		return err
	}
	return joinSnapshot(w, s.state, plugPath)
}

// Restore runs at each start, when the leader sends a snapshot, and for a rollback.
func (f *fsm) Restore(source io.ReadCloser) error {
	dir, err := os.MkdirTemp(f.scratch, "restore")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	plugPath := filepath.Join(dir, "plug")
	restored, err := splitSnapshot(source, plugPath)
	if err != nil {
		return err
	}
	if restored.Enabled {
		if f.plug == nil {
			return errNoPlug
		}
		if err := f.plug.Restore(plugPath); err != nil {
			return err
		}
		f.signalEnabled()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state = restored
	return nil
}

func joinSnapshot(w io.Writer, own state, plugPath string) error {
	file, err := os.Open(plugPath)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := gob.NewEncoder(w).Encode(own); err != nil {
		return err
	}
	_, err = io.Copy(w, file)
	return err
}

// splitSnapshot returns the store's part of a snapshot, and writes the rest to plugPath.
func splitSnapshot(r io.Reader, plugPath string) (state, error) {
	// Given an io.ByteReader, gob does not read beyond its own data.
	buffered := bufio.NewReader(r)
	own := state{Values: map[string]string{}}
	if err := gob.NewDecoder(buffered).Decode(&own); err != nil {
		return state{}, err
	}
	file, err := os.Create(plugPath)
	if err != nil {
		return state{}, err
	}
	if _, err := io.Copy(file, buffered); err != nil {
		file.Close()
		return state{}, err
	}
	return own, file.Close()
}
