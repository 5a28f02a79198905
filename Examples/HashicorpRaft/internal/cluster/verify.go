package cluster

import "fmt"

// Drain waits until the region has received all that is queued.
func (c *Cluster) Drain() {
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
func (c *Cluster) Verify(workloads ...*Workload) (values map[string]string) {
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
	c.Await("equal plugs", func() error {
		digests := map[string]bool{}
		for _, m := range c.Members {
			var plug struct {
				Digest  string
				Failure any
			}
			if m.Call("member {}", &plug); plug.Failure != nil || plug.Digest == "" {
				c.t.Fatalf("the plug of %s reports %+v", m.Name, plug)
			}
			digests[plug.Digest] = true
		}
		if len(digests) > 1 {
			return fmt.Errorf("the digests are %v", digests)
		}
		return nil
	})
	if queue := c.Leader().Queue(); queue.NeedsResync || queue.Dead > 0 {
		c.t.Fatalf("the region is marked, or has dead letters: %+v", queue)
	}
	return values
}

// differences counts the keys that only one map has, or whose values differ.
func differences(a, b map[string]string) (count int) {
	for key, value := range a {
		if other, found := b[key]; !found || other != value {
			count++
		}
	}
	for key := range b {
		if _, found := a[key]; !found {
			count++
		}
	}
	return count
}
