package cluster

import "fmt"

// verifyPlugs requires that no member's plug has stopped, and that all reach the same state.
func (c *Cluster) verifyPlugs() {
	c.t.Helper()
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
