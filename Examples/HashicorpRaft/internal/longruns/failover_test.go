package longruns

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"testing"

	"example.com/raftkv/internal/cluster"
)

// progress is the number of writes that show that a region is working.
const progress = 20

// deploy starts three regions. Most tests fail whole regions, for which one member in each is enough.
func deploy(t *testing.T, kind cluster.ControllerKind, size int) *cluster.Deployment {
	prepare(t)
	return cluster.Deploy(t, testMembers, kind, size)
}

// A fault takes a region out of service, and returns the function that repairs it.
type fault func(*cluster.Deployment, *cluster.Cluster) (repair func())

func kill(d *cluster.Deployment, r *cluster.Cluster) func() {
	d.Kill(r)
	return func() { d.Restart(r) }
}

func freeze(d *cluster.Deployment, r *cluster.Cluster) func() {
	for _, m := range d.Machines(r) {
		m.Freeze()
	}
	return func() {
		for _, m := range d.Machines(r) {
			m.Thaw()
		}
	}
}

func partition(d *cluster.Deployment, r *cluster.Cluster) func() { return d.Isolate(r) }

// loseQuorum leaves the leader running, which still reaches the controller and responds to its probes.
func loseQuorum(_ *cluster.Deployment, r *cluster.Cluster) func() {
	followers := r.Others(r.Leader())
	for _, m := range followers {
		m.Kill()
	}
	return func() {
		for _, m := range followers {
			m.Start()
		}
	}
}

func TestAKilledPrimaryIsReplaced(t *testing.T) {
	failOverUnderLoad(t, deploy(t, cluster.RaftController, 1), kill)
}

func TestAFrozenPrimaryIsReplaced(t *testing.T) {
	failOverUnderLoad(t, deploy(t, cluster.RaftController, 1), freeze)
}

func TestAPartitionedPrimaryIsReplaced(t *testing.T) {
	failOverUnderLoad(t, deploy(t, cluster.RaftController, 1), partition)
}

func TestAPrimaryWithoutAQuorumIsReplaced(t *testing.T) {
	failOverUnderLoad(t, deploy(t, cluster.RaftController, 3), loseQuorum)
}

func TestANodeCanBeTheController(t *testing.T) {
	if _, err := exec.LookPath("holdfast-node"); err != nil {
		t.Skip("this test needs holdfast-node on the PATH")
	}
	failOverUnderLoad(t, deploy(t, cluster.NodeController, 1), kill, partition)
}

// failOverUnderLoad replaces the primary in each round, while it has unshipped writes that conflict with later ones.
func failOverUnderLoad(t *testing.T, d *cluster.Deployment, faults ...fault) {
	load := d.Write("key")
	want := map[string]string{}
	for round := 0; round < rounds(t); round++ {
		old := d.Primary()
		load[old].Advance(progress)
		replaced, deleted := fmt.Sprint("replaced", round), fmt.Sprint("deleted", round)
		revived, untouched := fmt.Sprint("revived", round), fmt.Sprint("untouched", round)
		holdOutbox(d, old)
		old.Set(replaced, "old")
		old.Set(deleted, "old")
		old.Delete(revived)
		old.Set(untouched, "old")

		repair := faults[round%len(faults)](d, old)
		successor := d.AwaitSuccessor(old)
		t.Logf("round %d: %s has replaced %s", round, successor.Name, old.Name)
		successor.Set(replaced, "new")
		successor.Delete(deleted)
		successor.Set(revived, "new")
		want[replaced], want[deleted], want[revived], want[untouched] = "new", "", "new", "old"
		load[successor].Advance(progress)

		d.Cut(nil)
		repair()
		d.Readmit(old)
	}
	values := d.Verify(load.Stop())
	for key, value := range want {
		if values[key] != value {
			t.Errorf("%s is %q; want %q", key, values[key], value)
		}
	}
}

// holdOutbox keeps a region from shipping its writes, while its leases and its incoming batches continue.
func holdOutbox(d *cluster.Deployment, r *cluster.Cluster) {
	d.Cut(func(l cluster.Link) bool { return l.From == r.Name && l.Path == "/append" })
}

// holdQueue keeps a region from receiving writes, while its leases continue.
func holdQueue(d *cluster.Deployment, r *cluster.Cluster) {
	d.Cut(func(l cluster.Link) bool { return l.To == r.Name })
}

func TestASwitchoverWaitsForTheOutbox(t *testing.T) {
	d := deploy(t, cluster.RaftController, 1)
	load := d.Write("key")
	for round := 0; round < rounds(t); round++ {
		old := d.Primary()
		target := d.Others(old)[round%2]
		key := fmt.Sprint("unshipped", round)
		holdOutbox(d, old)
		old.Set(key, "value")
		if d.Try(fmt.Sprintf(`switchover {"region":%q,"withinMs":3000}`, target.Name), nil) == nil {
			t.Fatal("a switchover has left an unshipped write behind")
		}
		d.Cut(nil)
		d.SwitchOver(target)
		if target.Leader().Values()[key] == "" {
			t.Fatalf("%s is the primary without %s", target.Name, key)
		}
		load[target].Advance(progress)
		d.Readmit(old)
	}
	d.Verify(load.Stop())
}

func TestALaggingRegionWritesOnlyWhenItHasCaughtUp(t *testing.T) {
	d := deploy(t, cluster.RaftController, 1)
	load := d.Write("key")
	for round := 0; round < rounds(t); round++ {
		old := d.Primary()
		lagging := d.Others(old)[0]
		key := fmt.Sprint("missed", round)
		holdQueue(d, lagging)
		old.Set(key, "value")
		d.Await("a delivery to the third region", func() error {
			if d.Others(old)[1].Leader().Values()[key] == "" {
				return fmt.Errorf("it lacks %s", key)
			}
			return nil
		})

		// The controller would prefer the third region, so the operator has to name the lagging one.
		d.Await("the promotion of "+lagging.Name, func() error {
			if d.Primary() == lagging {
				return nil
			}
			return d.Try(fmt.Sprintf(`fail {"region":%q,"to":%q,"force":true}`, old.Name, lagging.Name), nil)
		})
		// Once the refusal names the region itself, its plug has had a response in the new epoch.
		d.Await("a refusal because of the backlog", func() error {
			err := lagging.Leader().Do("PUT", "/keys/early", "value", nil)
			if err == nil {
				t.Fatalf("%s has accepted a write while it lacks %s", lagging.Name, key)
			}
			if namesPrimary(err, lagging) {
				return nil
			}
			return err
		})

		d.Cut(nil)
		load[lagging].Advance(progress)
		if lagging.Leader().Values()[key] == "" {
			t.Fatalf("%s accepts writes without %s", lagging.Name, key)
		}
		d.Readmit(old)
	}
	d.Verify(load.Stop())
}

// namesPrimary reports whether err is a refusal for lack of a lease that directs the client to a region.
func namesPrimary(err error, r *cluster.Cluster) bool {
	var status *cluster.StatusError
	return errors.As(err, &status) && status.Code == http.StatusConflict && status.Primary == r.Name
}

func TestOnlyThePrimaryPassesTheClientsCheck(t *testing.T) {
	d := deploy(t, cluster.RaftController, 1)
	for _, primary := range d.Regions[:2] {
		d.SwitchOver(primary)
		primary.OnLeader("GET", "/primary", "", nil)
		for _, secondary := range d.Others(primary) {
			secondary.OnLeader("GET", "/ready", "", nil)
			d.Await(secondary.Name+" to name the primary", func() error {
				if err := secondary.Leader().Do("GET", "/primary", "", nil); !namesPrimary(err, primary) {
					return fmt.Errorf("its response is %v", err)
				}
				return nil
			})
		}
	}
}

func TestTheOtherSecondaryReceivesAfterARegionIsRemoved(t *testing.T) {
	d := deploy(t, cluster.RaftController, 1)
	primary, kept, dead := d.Regions[0], d.Regions[1], d.Regions[2]
	dead.Members[0].Kill()
	d.Call(fmt.Sprintf(`configure {"remove":[%q],"force":true}`, dead.Name), nil)
	primary.Set("later", "value")
	d.Await("a delivery to "+kept.Name, func() error {
		if kept.Leader().Values()["later"] == "" {
			return fmt.Errorf("the outbox is %+v", primary.Leader().Queue())
		}
		return nil
	})
}

func TestARegionThatLostItsDisksIsRefilled(t *testing.T) {
	d := deploy(t, cluster.RaftController, 1)
	var loads []cluster.Load
	for round := 0; round < rounds(t); round++ {
		old := d.Primary()
		before := d.Write(fmt.Sprint("before", round))
		before[old].Advance(progress)
		loads = append(loads, before.Stop())
		d.Verify(loads...)
		shipped := old.Leader().Counts()
		lost := fmt.Sprint("lost", round)
		holdOutbox(d, old)
		old.Set(lost, "value")
		d.Kill(old)
		d.Cut(nil)

		successor := d.AwaitSuccessor(old)
		during := successor.Write(fmt.Sprint("during", round)).Advance(progress)
		// The controller cannot see that the region is empty. The mark keeps it from being readmitted.
		d.Call(fmt.Sprintf(`mark-resync {"region":%q}`, old.Name), nil)
		d.ReplaceDisks(old, shipped)
		successor.OnLeader("POST", "/resync", "", nil)
		loads = append(loads, cluster.Load{successor: during.Advance(progress).Stop()})
		readmitAfterCopy(d, old, successor)
		if d.Verify(loads...)[lost] != "" {
			t.Fatal("a write has survived the only disks that had it")
		}
	}
}

// readmitAfterCopy clears a region's mark and readmits it, once the primary's resync has reached it.
func readmitAfterCopy(d *cluster.Deployment, r, primary *cluster.Cluster) {
	d.Await("the copy to arrive", func() error {
		if waiting := primary.Leader().Queue().Entries + d.Queue(r).Entries; waiting > 0 {
			return fmt.Errorf("%d writes are queued", waiting)
		}
		return nil
	})
	d.Call(fmt.Sprintf(`clear-resync {"region":%q}`, r.Name), nil)
	d.Readmit(r)
}

func TestAllRegionsWriteTheSameKeysAndConverge(t *testing.T) {
	d := deploy(t, cluster.NoController, 1)
	load := d.Write("key")
	for round := 0; round < rounds(t); round++ {
		heal := d.Isolate(d.Regions[round%3])
		for key := 0; key < progress; key++ {
			for i := range d.Regions {
				r := d.Regions[(key+i)%3]
				if (key+i)%4 == 0 {
					r.Delete(fmt.Sprint("shared", round, "-", key))
				} else {
					r.Set(fmt.Sprint("shared", round, "-", key), r.Name)
				}
			}
		}
		restarted := d.Regions[(round+1)%3]
		restarted.Leader().Snapshot()
		kill(d, restarted)()
		heal()
		// A resync must leave the keys of the other senders alone.
		d.Regions[(round+2)%3].OnLeader("POST", "/resync", "", nil)
		load[restarted].Advance(progress)
	}
	d.Verify(load.Stop())
	var duplicates uint64
	for _, r := range d.Regions {
		duplicates += r.Leader().Counts().Duplicates
	}
	if duplicates == 0 {
		t.Error("no batch was delivered twice, so the deduplication was not tested")
	}
}
