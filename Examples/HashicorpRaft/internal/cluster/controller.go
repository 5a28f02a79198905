package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// leaseMs is shorter than the example's default, because each change of primary waits for 1.25 leases.
const leaseMs = 3000

func (d *Deployment) startController(options Options) {
	sinks := func(flag string) (flags []string) {
		for _, r := range d.Regions {
			flags = append(flags, flag, r.Name+"="+d.network.url(ControllerName, r.Name)+"/batches")
		}
		return flags
	}
	var backends []backend
	switch d.kind {
	case RaftController:
		d.controller = d.newCluster(ControllerName, options)
		d.controller.layout = append(sinks("-controls"), "-lease", fmt.Sprint(leaseMs, "ms"))
		d.controller.Form()
		d.controller.OnLeader("POST", "/replication", "", nil)
		for _, r := range d.Regions {
			backends = append(backends, backend{d.controllerIn(r).Process, r.Name})
		}
	case NodeController:
		d.node = d.newProcess("node")
		args := append(sinks("--region"), "--listen", d.node.Address, d.node.dataPath())
		d.node.start("holdfast-node", "/live", args...)
		deployment := fmt.Sprintf(`{"local":"us","regions":["us","eu","ap"],"leaseMs":%d}`, leaseMs)
		d.Await("a configured node", func() error { return d.node.Do("POST", "/configure", deployment, nil) })
		backends = append(backends, backend{process: d.node})
	}
	d.network.change(func() { d.network.backends[ControllerName] = backends })
}

// controllerIn returns the member of the controller that runs in a region, or nil.
func (d *Deployment) controllerIn(region *Cluster) *Member {
	for i, r := range d.Regions {
		if r == region && d.controller != nil {
			return d.controller.Members[i]
		}
	}
	return nil
}

// Try makes one request of the control socket's protocol to the controller.
func (d *Deployment) Try(request string, result any) error {
	p := d.network.route(Link{From: "operator", To: ControllerName})
	if p == nil {
		return errors.New("the controller is unreachable")
	}
	// The request "look" makes this member catch up, so that the response is not older than an earlier one.
	if _, err := d.control(p, "look {}"); err != nil {
		return err
	}
	response, err := d.control(p, request)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal([]byte(response), result)
}

func (d *Deployment) control(p *Process, request string) (response string, err error) {
	if p != d.node {
		err = p.Do("POST", "/holdfast", request, &response)
		return response, err
	}
	if err := p.Do("POST", "/control", request, &response); err != nil {
		return "", err
	}
	kind, fields, _ := strings.Cut(response, " ")
	if kind != "ok" {
		return "", errors.New(fields)
	}
	return fields, nil
}

// Call repeats a request to the controller until it succeeds.
func (d *Deployment) Call(request string, result any) {
	d.t.Helper()
	d.Await(request, func() error { return d.Try(request, result) })
}

// Health is the controller's view of the deployment.
type Health struct {
	ActingPrimary string
	Epoch         uint64
	Regions       []Queue
}

// Health asks the controller.
func (d *Deployment) Health() (h Health) {
	d.Call("health {}", &h)
	return h
}

// Queue returns the controller's queue for a region.
func (d *Deployment) Queue(r *Cluster) Queue {
	for _, queue := range d.Health().Regions {
		if queue.Region == r.Name {
			return queue
		}
	}
	d.t.Fatalf("the controller does not know %s", r.Name)
	return Queue{}
}

func (d *Deployment) checkHealthy() error {
	for _, queue := range d.Health().Regions {
		if queue.State != "healthy" {
			return fmt.Errorf("%s is %s", queue.Region, queue.State)
		}
	}
	return nil
}

// Primary returns the region that the controller has chosen.
func (d *Deployment) Primary() *Cluster {
	name := d.Health().ActingPrimary
	for _, r := range d.Regions {
		if r.Name == name {
			return r
		}
	}
	d.t.Fatalf("the primary %q is no region", name)
	return nil
}

// AwaitSuccessor waits until the controller has replaced a primary.
func (d *Deployment) AwaitSuccessor(old *Cluster) (successor *Cluster) {
	d.t.Helper()
	d.Await("a failover", func() error {
		if successor = d.Primary(); successor == old {
			return fmt.Errorf("%s is still the primary", old.Name)
		}
		return nil
	})
	return successor
}

// Readmit makes a former primary eligible again, as soon as it has shipped its old writes and has nearly caught up.
func (d *Deployment) Readmit(r *Cluster) {
	d.t.Helper()
	d.Await("the readmission of "+r.Name, func() error {
		// The controller does not see the writes that wait in a region's outbox.
		if outbox := r.Leader().Queue(); outbox.Entries > 0 {
			return fmt.Errorf("its outbox is %+v", outbox)
		}
		// An earlier attempt may have succeeded without a response.
		if d.Queue(r).Role == "secondary" {
			return nil
		}
		return d.Try(fmt.Sprintf(`readmit {"region":%q,"maximumPending":100}`, r.Name), nil)
	})
}

// SwitchOver makes a region the primary in a planned change.
func (d *Deployment) SwitchOver(r *Cluster) {
	d.t.Helper()
	d.Await("a switchover to "+r.Name, func() error {
		if d.Primary() == r {
			return nil
		}
		return d.Try(fmt.Sprintf(`switchover {"region":%q}`, r.Name), nil)
	})
}
