package cluster

import (
	"fmt"
	"time"
)

// A ControllerKind says what chooses the primary.
type ControllerKind int

// The kinds of controller.
const (
	RaftController ControllerKind = iota // a Raft cluster with one member in each region
	NodeController                       // holdfast-node, outside the regions
	NoController                         // All regions accept writes, and deliver to each other.
)

// ControllerName is the name of the controller in a Link.
const ControllerName = "controller"

// A Deployment has the regions "us", "eu" and "ap", each a Raft cluster that both sends and receives.
type Deployment struct {
	*Testbed
	Regions []*Cluster

	kind       ControllerKind
	size       int      // the number of members in each region
	controller *Cluster // Its members have the order of the regions in which they run.
	node       *Process
	network    *network
	lost       map[*Cluster]Counts // what the regions had counted before they lost their disks
}

// Deploy starts three regions with size members each, and their controller. The first primary is "us".
func Deploy(t Reporter, options Options, kind ControllerKind, size int) *Deployment {
	d := &Deployment{network: newNetwork(t), kind: kind, size: size, lost: map[*Cluster]Counts{}}
	d.Testbed = newTestbed(t)
	for _, name := range []string{"us", "eu", "ap"} {
		d.Regions = append(d.Regions, d.newCluster(name, options))
	}
	// All first elections run at the same time.
	for _, r := range d.Regions {
		d.layOut(r)
		r.bootstrap()
	}
	d.startController(options)
	for _, r := range d.Regions {
		d.complete(r)
	}
	if kind != NoController {
		d.Await("healthy regions", d.checkHealthy)
		d.Call(`configure {"suspectAfterMs":6000,"automaticFailover":true}`, nil)
	}
	return d
}

func (d *Deployment) layOut(r *Cluster) {
	r.layout = []string{"-region", r.Name}
	for _, other := range d.Others(r) {
		if d.kind == NoController {
			r.layout = append(r.layout, "-remote", other.Name+"="+d.network.url(r.Name, other.Name)+"/batches")
		}
	}
	if d.kind != NoController {
		controller := d.network.url(r.Name, ControllerName)
		r.layout = append(r.layout, "-controller", controller)
		r.queue = ControllerName
	}
}

// complete adds the other members to a region's first one, and starts its replication.
func (d *Deployment) complete(r *Cluster) {
	for len(r.Members) < d.size {
		r.Add()
	}
	r.OnLeader("POST", "/replication", "", nil)
	var backends []backend
	for _, m := range r.Members {
		backends = append(backends, backend{m.Process, r.Name})
	}
	d.network.change(func() { d.network.backends[r.Name] = backends })
}

// Others returns all regions but one.
func (d *Deployment) Others(excluded *Cluster) (others []*Cluster) {
	for _, r := range d.Regions {
		if r != excluded {
			others = append(others, r)
		}
	}
	return others
}

// Machines returns all processes that run in a region, including its member of the controller.
func (d *Deployment) Machines(r *Cluster) []*Member {
	machines := append([]*Member(nil), r.Members...)
	if m := d.controllerIn(r); m != nil {
		machines = append(machines, m)
	}
	return machines
}

// Kill ends all processes of a region with SIGKILL.
func (d *Deployment) Kill(r *Cluster) {
	for _, m := range d.Machines(r) {
		m.Kill()
	}
}

// Restart starts the processes of a killed region with the data that they have.
func (d *Deployment) Restart(r *Cluster) {
	for _, m := range d.Machines(r) {
		m.Start()
	}
}

// ReplaceDisks starts a killed region as a new, empty cluster. shipped has the region's counts from a moment at which
// the other regions had all its writes.
func (d *Deployment) ReplaceDisks(r *Cluster, shipped Counts) {
	d.lost[r] = shipped
	if m := d.controllerIn(r); m != nil {
		m.Wipe()
		m.Start()
	}
	r.bootstrap()
	d.complete(r)
}

// Cut fails the links for which isCut returns true. With nil, it repairs all links.
func (d *Deployment) Cut(isCut func(Link) bool) { d.network.change(func() { d.network.isCut = isCut }) }

// Isolate separates a region's machines from all others, until the returned function is called. Its clients still
// reach it. It needs the program "testmember".
func (d *Deployment) Isolate(r *Cluster) (heal func()) {
	set := func(isolated, path string) {
		d.network.change(func() { d.network.isolated = isolated })
		if m := d.controllerIn(r); m != nil {
			d.Check(m.Do("POST", path, "", nil))
		}
	}
	set(r.Name, "/test/cut")
	return func() { set("", "/test/heal") }
}

// A Load has a workload in each region, because clients do not know which region is the primary.
type Load map[*Cluster]*Workload

// Write starts a load on the current members.
func (d *Deployment) Write(prefix string) Load {
	load := Load{}
	for _, r := range d.Regions {
		load[r] = r.write(fmt.Sprint(prefix, "-", r.Name), 2, 80*time.Millisecond)
	}
	return load
}

// Stop waits for the writes in flight.
func (l Load) Stop() Load {
	for _, w := range l {
		w.Stop()
	}
	return l
}

// Acknowledged counts the successful writes of all regions.
func (l Load) Acknowledged() (count int) {
	for _, w := range l {
		count += w.Acknowledged()
	}
	return count
}
