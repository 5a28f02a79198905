package kv

import (
	"context"
	"encoding/json"
	"fmt"
	"log"

	"example.com/raftkv/holdfast"
)

// connectWhenEnabled keeps the plug silent during a rolling deploy, because its entries would crash the old members.
func (s *Store) connectWhenEnabled(ctx context.Context) {
	select {
	case <-s.fsm.enabled:
		if err := s.fsm.plug.Connect(engine{s}); err != nil {
			log.Printf("cannot connect the plug: %v", err)
		}
	case <-ctx.Done():
	}
}

// StartReplication sends the existing keys and all later changes to the remote regions. Call it on the leader when
// every member has a plug, and repeat it if it fails. Clients can keep writing. On the controller, it only creates the
// deployment.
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
	if r.IsController {
		deployment["leaseMs"] = r.Lease.Milliseconds()
	}
	if err := s.fsm.plug.Call("create", deployment, nil); err != nil || r.IsController {
		return err
	}
	// A cluster that replaces lost disks is empty, and must not undo the writes of its predecessor.
	return s.resync(ctx, false)
}

type health struct {
	Epoch    uint64
	CanServe bool
	Regions  []struct {
		Region      string
		Entries     uint64
		OldestMs    int64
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
	if s.fsm.isEnabled() {
		return nil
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
