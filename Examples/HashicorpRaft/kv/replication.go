package kv

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"time"

	"example.com/raftkv/holdfast"
)

// resyncBatchKeys limits the writes of one entry to about 4 MiB.
const resyncBatchKeys = 64

// connectWhenEnabled keeps the plug silent during a rolling deploy, because its entries would crash the old members.
func (s *Store) connectWhenEnabled() {
	select {
	case <-s.fsm.enabled:
		if err := s.fsm.plug.Connect(engine{s}); err != nil {
			log.Printf("cannot connect the plug: %v", err)
		}
	case <-s.closed:
	}
}

// StartReplication sends the existing keys and all later changes to the remote regions. Call it on the leader when
// every member has a plug, and repeat it if it fails. Clients can keep writing.
func (s *Store) StartReplication(ctx context.Context) error {
	if err := s.requireLeader(); err != nil {
		return err
	}
	if err := s.requirePlugs(); err != nil {
		return err
	}
	if err := s.commit(entry{op: opEnable}.encode()); err != nil {
		return err
	}
	r := s.config.Replication
	deployment := holdfast.Fields{"local": r.Local, "regions": append([]string{r.Local}, r.Remote...)}
	if err := s.fsm.plug.Call("create", deployment, nil); err != nil {
		return err
	}
	return s.Resync(ctx)
}

// Resync queues every key between two markers. At the second one, a region deletes the keys that it has not received
// since the first. The clients' writes are in the same queue, so they can continue, and the region need not be up.
// Call it on the leader, and repeat it if it fails.
func (s *Store) Resync(ctx context.Context) error {
	if err := s.requireLeader(); err != nil {
		return err
	}
	health, err := s.health()
	if err != nil {
		return err
	}
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		return err
	}
	if err := s.resyncStep(ctx, opResyncBegin, id, s.config.Replication.Remote); err != nil {
		return err
	}
	// A key that is missing from this copy is set after the first marker, so its own entry queues it.
	values := s.fsm.copyState().Values
	var batch []string
	for key := range values {
		batch = append(batch, key)
		delete(values, key)
		if len(batch) == resyncBatchKeys || len(values) == 0 {
			if err := s.resyncStep(ctx, opResyncKeys, id, batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
	if err := s.resyncStep(ctx, opResyncEnd, id, nil); err != nil {
		return err
	}
	return s.clearMarks(health)
}

// resyncStep commits one entry of a resync, as soon as the queues are below their limits.
func (s *Store) resyncStep(ctx context.Context, step op, id []byte, names []string) (err error) {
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
		// With the epoch, the request cannot clear the mark of a later restore.
		fields := holdfast.Fields{"region": name, "epoch": before.Epoch}
		if err := s.fsm.plug.Call("clear-resync", fields, nil); err != nil {
			return err
		}
	}
	return nil
}

type health struct {
	Epoch   uint64
	Regions []struct {
		Region      string
		NeedsResync bool
	}
}

func (s *Store) health() (h health, err error) {
	// The request "health" is a local read, so first wait until the plug has caught up.
	if err = s.fsm.plug.Call("look", nil, nil); err == nil {
		err = s.fsm.plug.Call("health", nil, &h)
	}
	return h, err
}

// requireLeader succeeds on a leader with a plug, once it has applied all earlier entries.
func (s *Store) requireLeader() error {
	if s.fsm.plug == nil {
		return errNoPlug
	}
	return s.raft.Barrier(timeout).Error()
}

// requirePlugs asks every member whether it has a plug, unless the log says so already.
func (s *Store) requirePlugs() error {
	select {
	case <-s.fsm.enabled:
		return nil
	default:
	}
	future := s.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return err
	}
	for _, server := range future.Configuration().Servers {
		if err := requirePlug(string(server.ID)); err != nil {
			return fmt.Errorf("check %s: %w", server.ID, err)
		}
	}
	return nil
}

func requirePlug(id string) error {
	response, err := peerClient.Get("http://" + id + "/status")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var peer status
	if err := json.NewDecoder(response.Body).Decode(&peer); err != nil {
		return err
	}
	if !peer.HasPlug {
		return errNoPlug
	}
	return nil
}
