// Command demo kills the leader during an outage of the remote region, and checks that both regions end equal.
package main

import (
	"fmt"

	"example.com/raftkv/internal/cluster"
)

func main() { cluster.Run(demonstrate) }

func demonstrate(t cluster.Reporter) {
	c := cluster.Start(t, cluster.Options{Program: "member"})
	before := c.Write("before").Advance(100).Stop()
	fmt.Printf("Three members run in us, and their %d keys have reached eu.\n", len(c.Verify(before)))

	during := c.Write("during").Advance(20)
	c.Region.Kill()
	during.Advance(100)
	leader := c.Leader()
	fmt.Printf("Killed eu. Clients keep writing, and %d writes are queued.\n", leader.Queue().Entries)

	// The leader will restart from this snapshot and the entries after it.
	leader.Snapshot()
	during.Advance(20)
	leader = c.Leader()
	leader.Kill()
	during.Advance(100).Stop()
	successor := c.Leader()
	fmt.Printf("Killed the leader %s with SIGKILL. Now %s leads, and %d writes are queued.\n",
		leader.Name, successor.Name, successor.Queue().Entries)

	c.StartRegion()
	leader.Start()
	fmt.Printf("Restarted eu and %s.\n", leader.Name)
	values := c.Verify(before, during)
	for _, m := range c.Members {
		m.Stop()
	}
	fmt.Printf("Both regions have the same %d keys, which reflect all %d acknowledged sets and deletes.\n",
		len(values), before.Acknowledged()+during.Acknowledged())
}
