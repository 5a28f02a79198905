package cluster

import "fmt"

// OneWay is a cluster of three members in the region "us", whose changes go to the region "eu".
type OneWay struct {
	*Cluster
	Region *Member // the only member of "eu"
}

// Start runs both regions. If the members of "us" have plugs, it starts the replication.
func Start(t Reporter, options Options) *OneWay {
	b := newTestbed(t)
	eu := b.newCluster("eu", Options{Program: "member", WithoutPlug: true})
	eu.bootstrap()
	c := &OneWay{Cluster: b.newCluster("us", options), Region: eu.Members[0]}
	c.layout = []string{"-remote", "eu=http://" + c.Region.Address + "/batches"}
	c.queue = "eu"
	c.Form()
	if !c.WithoutPlug {
		c.OnLeader("POST", "/replication", "", nil)
	}
	return c
}

// StartRegion starts the remote region with the data that it had, and waits until it has applied its log.
func (c *OneWay) StartRegion() {
	c.Region.Start()
	c.RegionEpoch()
}

// RegionEpoch returns the highest epoch that the remote region has received.
func (c *OneWay) RegionEpoch() (epoch uint64) {
	c.Region.cluster.OnLeader("GET", "/epoch?sender="+c.raftName(), "", &epoch)
	return epoch
}

// Drain waits until the region has received all that is queued.
func (c *OneWay) Drain() {
	c.t.Helper()
	c.Await("an empty queue", func() error {
		if queue := c.Leader().Queue(); queue.Entries > 0 {
			return fmt.Errorf("it is %+v", queue)
		}
		return nil
	})
}

// Verify requires that the region and all members end with the same keys and values, that those reflect every
// acknowledged write of the stopped workloads, and that the plugs are healthy and agree. It returns the values.
func (c *OneWay) Verify(workloads ...*Workload) (values map[string]string) {
	c.t.Helper()
	c.Drain()
	for _, w := range workloads {
		c.Check(w.Verify(c.Region.Values()))
	}
	// A write whose client got an error can still be on its way.
	c.Await("equal regions", func() error {
		values = c.Region.Values()
		for _, m := range c.Members {
			if count := differences(m.Values(), values); count > 0 {
				return fmt.Errorf("%d keys differ between %s and the region", count, m.Name)
			}
		}
		return nil
	})
	c.verifyPlugs()
	if queue := c.Leader().Queue(); queue.NeedsResync || queue.Dead > 0 {
		c.t.Fatalf("the region is marked, or has dead letters: %+v", queue)
	}
	return values
}
