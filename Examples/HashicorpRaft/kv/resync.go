package kv

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"example.com/raftkv/holdfast"
	"example.com/raftkv/version"
)

// resyncBatchKeys limits the writes of one entry to about 4 MiB.
const resyncBatchKeys = 64

// Writes with these keys enclose a resync. They are a convention of this store, and mean nothing to Holdfast.
const (
	resyncBeginKey = "\x00resync-begin"
	resyncEndKey   = "\x00resync-end"
)

// Resync queues every key with its version, including the deleted ones. The clients' writes are in the same queue, so
// they can continue, and the regions need not be up. Call it on the leader, and repeat it if it fails.
//
// Without a controller, it also undoes the writes that this cluster has sent and then lost, as in a rollback. It leaves
// the keys of other senders alone. With a controller it undoes nothing, because a later primary may have built on those
// writes.
func (s *Store) Resync(ctx context.Context) error {
	if err := s.requireLeader(); err != nil {
		return err
	}
	return s.resync(ctx, !s.hasController())
}

// resync puts the keys between two markers if undoesLost is set. At the first one, a region revokes the versions of
// this cluster's writes. At the second one, it deletes the keys that it has not received again.
func (s *Store) resync(ctx context.Context, undoesLost bool) error {
	health, err := s.health()
	if err != nil {
		return err
	}
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		return err
	}
	if err := s.resyncStep(ctx, opResyncBegin, id, s.config.Replication.Remote...); err != nil {
		return err
	}
	mark := func(key string) error {
		if !undoesLost {
			return nil
		}
		return s.resyncStep(ctx, opResyncMarker, id, key, s.config.Cluster)
	}
	if err := mark(resyncBeginKey); err != nil {
		return err
	}
	if err := s.resyncKeys(ctx, id); err != nil {
		return err
	}
	if err := mark(resyncEndKey); err != nil {
		return err
	}
	return s.clearMarks(health)
}

func (s *Store) resyncKeys(ctx context.Context, id []byte) error {
	// A key that is missing from this copy is set after the first marker, so its own entry queues it.
	keys := s.fsm.copyState().Versions
	var batch []string
	for key := range keys {
		batch = append(batch, key)
		delete(keys, key)
		if len(batch) == resyncBatchKeys || len(keys) == 0 {
			if err := s.resyncStep(ctx, opResyncKeys, id, batch...); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
	return nil
}

// resyncStep commits one entry of a resync, as soon as the queues are below their limits.
func (s *Store) resyncStep(ctx context.Context, step op, id []byte, names ...string) (err error) {
	e := entry{op: step, args: [][]byte{id}}
	for _, name := range names {
		e.args = append(e.args, []byte(name))
	}
	for ctx.Err() == nil {
		// This asks for room for one small write, because a whole batch might never fit under a low limit.
		e.timeMs, err = s.fsm.plug.CheckAppend([]holdfast.Write{{Key: id}}, s.config.Replication.Remote)
		if err == nil {
			return s.commit(e.encode())
		}
		if !errors.Is(err, holdfast.ErrFull) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

// applyResyncStep applies an entry of resyncStep, and returns the writes to queue.
func (s *state) applyResyncStep(e entry) (writes []holdfast.Write, err error) {
	id, args := string(e.args[0]), e.args[1:]
	if e.op != opResyncBegin && id != s.ResyncID {
		return nil, errors.New("a restore or another resync has interrupted this resync; repeat it")
	}
	switch e.op {
	case opResyncBegin:
		s.ResyncID = id
		s.Regions = nil
		for _, name := range args {
			s.Regions = append(s.Regions, string(name))
		}
	case opResyncMarker:
		writes = append(writes, holdfast.Write{Key: args[0], Clock: version.Version{Writer: string(args[1])}.Encode()})
	case opResyncKeys:
		// The values are read here, so that they have their place in the order of the log.
		for _, key := range args {
			if v, found := s.Versions[string(key)]; found && !v.IsRevoked() {
				writes = append(writes, s.outgoing(string(key)))
			}
		}
	}
	return writes, nil
}

// clearMarks clears the marks that the regions had before a resync. The local region comes first: if a restore has
// marked all regions, the first one to be cleared becomes the primary.
func (s *Store) clearMarks(before health) error {
	marked := map[string]bool{}
	for _, r := range before.Regions {
		marked[r.Region] = r.NeedsResync
	}
	for _, name := range append([]string{s.config.Replication.Local}, s.config.Replication.Remote...) {
		if !marked[name] {
			continue
		}
		// With the epoch, the request cannot clear the mark of a later restore. It needs force while older entries are
		// queued, which is safe because the copy is queued behind them.
		fields := holdfast.Fields{"region": name, "epoch": before.Epoch, "force": true}
		if err := s.fsm.plug.Call("clear-resync", fields, nil); err != nil {
			return err
		}
	}
	return nil
}
