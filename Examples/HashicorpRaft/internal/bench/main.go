// Command bench measures what Holdfast adds to the cost of hashicorp/raft.
package main

import (
	"flag"
	"fmt"
	"os"
	"sort"
	"time"

	"example.com/raftkv/internal/cluster"
)

var (
	rounds = flag.Int("rounds", 5, "the rounds of the part 'rates'")
	scale  = flag.Float64("scale", 1, "a factor for the numbers of writes, and for the idle time")
	parts  = map[string]func(){"rates": measureRates, "idle": measureIdle, "memory": measureMemory}
	labels = map[bool]string{false: "engine alone", true: "with Holdfast"}
)

func main() {
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "Usage: bench [-rounds N] [-scale X] [rates] [idle] [memory]")
		flag.PrintDefaults()
	}
	flag.Parse()
	names := flag.Args()
	if len(names) == 0 {
		names = []string{"rates", "idle", "memory"}
	}
	for _, name := range names {
		if parts[name] == nil || *rounds < 1 || scaled(1000) < 1 {
			flag.Usage()
			os.Exit(2)
		}
	}
	for _, name := range names {
		parts[name]()
	}
}

func scaled(count int) int { return int(float64(count) * *scale) }

// withCluster runs one cluster at a time, because an idle one would take processor time from the one being measured.
func withCluster(plugged, delivers bool, body func(*cluster.OneWay)) {
	cluster.Run(func(t cluster.Reporter) {
		flags := []string{fmt.Sprint("-deliver=", delivers)}
		body(cluster.Start(t, cluster.Options{Program: "testmember", Flags: flags, WithoutPlug: !plugged}))
	})
}

func measureRates() {
	type setup struct {
		callers int
		plugged bool
	}
	loads := []struct{ callers, writes int }{{1, scaled(1000)}, {64, scaled(20_000)}}
	rates := map[setup][]float64{}
	costs := map[setup][]float64{}
	for round := 1; round <= *rounds; round++ {
		fmt.Fprintf(os.Stderr, "Round %d of %d\n", round, *rounds)
		for _, plugged := range []bool{round%2 == 0, round%2 != 0} {
			withCluster(plugged, false, func(c *cluster.OneWay) {
				timeWrites(c, 64, scaled(3000)) // to warm up
				for _, load := range loads {
					elapsed, used := timeWrites(c, load.callers, load.writes)
					s := setup{load.callers, plugged}
					rates[s] = append(rates[s], float64(load.writes)/elapsed.Seconds())
					costs[s] = append(costs[s], float64(used.Microseconds())/float64(load.writes))
				}
			})
		}
	}
	fmt.Printf("Medians of %d rounds. The processor time is that of all three members.\n", *rounds)
	fmt.Println("callers  setup          writes/s   lowest  highest  ratio  µs/write")
	for _, load := range loads {
		_, baseline, _ := summarize(rates[setup{load.callers, false}])
		for _, plugged := range []bool{false, true} {
			lowest, rate, highest := summarize(rates[setup{load.callers, plugged}])
			_, cost, _ := summarize(costs[setup{load.callers, plugged}])
			fmt.Printf("%7d  %-13s  %8.0f %8.0f %8.0f  %5.2f  %8.0f\n",
				load.callers, labels[plugged], rate, lowest, highest, rate/baseline, cost)
		}
	}
}

// timeWrites includes the work that the plugs do in the background. The elapsed time ends when the leader has queued
// the writes, and the processor time when all members have.
func timeWrites(c *cluster.OneWay, callers, writes int) (elapsed, used time.Duration) {
	leader := c.Leader()
	backlog := 0
	if !c.WithoutPlug {
		backlog = leader.Queue().Entries
	}
	usedBefore := processorTime(c)
	began := time.Now()
	c.Check(leader.Do("POST", "/test/load", fmt.Sprint(callers, writes), nil))
	if c.WithoutPlug {
		return time.Since(began), processorTime(c) - usedBefore
	}
	leader.Call("look {}", nil)
	elapsed = time.Since(began)
	for _, m := range c.Members {
		if queued := m.Queue().Entries - backlog; queued != writes {
			c.Check(fmt.Errorf("%s has queued %d of %d writes", m.Name, queued, writes))
		}
	}
	return elapsed, processorTime(c) - usedBefore
}

func summarize(samples []float64) (lowest, median, highest float64) {
	sort.Float64s(samples)
	n := len(samples)
	return samples[0], (samples[(n-1)/2] + samples[n/2]) / 2, samples[n-1]
}

func measureIdle() {
	period := time.Duration(scaled(30_000)) * time.Millisecond
	fmt.Printf("Three idle members during %v, while the region is up.\n", period)
	fmt.Println("setup          entries/s  % of a core")
	for _, plugged := range []bool{false, true} {
		withCluster(plugged, true, func(c *cluster.OneWay) {
			time.Sleep(period / 4) // The work of starting must not count.
			var before, after struct{ LastIndex float64 }
			c.OnLeader("GET", "/status", "", &before)
			usedBefore := processorTime(c)
			time.Sleep(period)
			used := processorTime(c) - usedBefore
			c.OnLeader("GET", "/status", "", &after)
			fmt.Printf("%-13s  %9.1f  %11.1f\n", labels[plugged],
				(after.LastIndex-before.LastIndex)/period.Seconds(), 100*used.Seconds()/period.Seconds())
		})
	}
}

func measureMemory() {
	fmt.Println("Anonymous resident memory of each member in MiB, with 1,000 keys. The C heap is in parentheses.")
	fmt.Println("  backlog          leader        follower        follower")
	withCluster(true, false, func(c *cluster.OneWay) {
		step := scaled(10_000)
		written := 0
		for _, backlog := range []int{0, 10 * step, 100 * step} {
			for ; written < backlog; written += step {
				timeWrites(c, 64, step)
			}
			leader := c.Leader()
			fmt.Printf("%9d", backlog)
			for _, m := range append([]*cluster.Member{leader}, c.Others(leader)...) {
				var heapBytes float64
				c.Check(m.Do("GET", "/test/heap", "", &heapBytes))
				fmt.Printf(" %8.1f (%4.1f)", anonymousMiB(c, m), heapBytes/(1<<20))
			}
			fmt.Println()
		}
	})
}
