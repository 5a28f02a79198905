// Command failover kills the primary region with unshipped writes, and takes three regions through the failover, the
// readmission and a switchover back.
package main

import (
	"flag"
	"fmt"
	"log"
	"os/exec"
	"time"

	"example.com/raftkv/internal/cluster"
)

var usesNode = flag.Bool("node", false, "make holdfast-node the controller")

func main() {
	log.SetFlags(0)
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q; the only flag is -node", flag.Arg(0))
	}
	if _, err := exec.LookPath("holdfast-node"); *usesNode && err != nil {
		log.Fatal("-node needs holdfast-node on the PATH; Holdfast's Debian package installs it")
	}
	cluster.Run(demonstrate)
}

func demonstrate(t cluster.Reporter) {
	kind, controller := cluster.RaftController, "a fourth cluster, with one member in each region"
	if *usesNode {
		kind, controller = cluster.NodeController, "holdfast-node, outside the regions"
	}
	d := cluster.Deploy(t, cluster.Options{Program: "member"}, kind, 3)
	fmt.Printf("The regions us, eu and ap are Raft clusters of three members.\nTheir controller is %s.\n", controller)

	old := d.Primary()
	before := d.Write("before")
	before[old].Advance(50)
	fmt.Printf("Clients try all regions, and the primary %s accepts writes. Its %d keys have reached the others.\n",
		old.Name, len(d.Verify(before.Stop())))

	d.Cut(func(l cluster.Link) bool { return l.From == old.Name && l.Path == "/append" })
	old.Set("colour", "red")
	old.Set("size", "large")
	during := d.Write("during")
	during[old].Advance(20)
	unshipped := old.Leader().Queue().Entries
	d.Kill(old)
	killed := time.Now()
	d.Cut(nil)
	fmt.Printf("Killed region %s with SIGKILL. Its %d or more unshipped writes include colour=red and size=large.\n",
		old.Name, unshipped)

	successor := d.AwaitSuccessor(old)
	successor.Set("colour", "blue")
	fmt.Printf("After %.0f s, %s is the primary in epoch %d, and accepts colour=blue.\n",
		time.Since(killed).Seconds(), successor.Name, d.Health().Epoch)
	during[successor].Advance(20)
	if size, found := successor.Leader().Values()["size"]; found {
		t.Fatalf("%s has size=%s, although that write was not shipped", successor.Name, size)
	}
	fmt.Printf("%s has no key size yet, and %d writes are queued for %s.\n",
		successor.Name, d.Queue(old).Entries, old.Name)

	d.Restart(old)
	d.Readmit(old)
	fmt.Printf("Restarted %s. It has shipped its old writes, has caught up, and is readmitted as a secondary.\n",
		old.Name)

	d.SwitchOver(old)
	during[old].Advance(20)
	fmt.Printf("A switchover under load has made region %s the primary again, in epoch %d.\n", old.Name, d.Health().Epoch)

	values := d.Verify(before, during.Stop())
	if values["colour"] != "blue" || values["size"] != "large" {
		t.Fatalf("the regions have colour=%s and size=%s; want blue and large", values["colour"], values["size"])
	}
	fmt.Println("The late size=large has arrived, and the late colour=red has not replaced the newer colour=blue.")
	fmt.Printf("All nine members have the same %d keys, which reflect all %d acknowledged writes of the load.\n",
		len(values), before.Acknowledged()+during.Acknowledged())
	fmt.Println("Each write was applied once, and no two regions accepted writes at the same time.")
}
