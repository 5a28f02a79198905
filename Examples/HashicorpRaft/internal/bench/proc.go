package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"example.com/raftkv/internal/cluster"
)

// tick is the unit of times in /proc.
const tick = 10 * time.Millisecond

// processorTime returns the user and system time of all members.
func processorTime(c *cluster.OneWay) (total time.Duration) {
	for _, m := range c.Members {
		for _, field := range procFields(c, m, "stat", ") ")[11:13] {
			ticks, err := strconv.Atoi(field)
			c.Check(err)
			total += time.Duration(ticks) * tick
		}
	}
	return total
}

// anonymousMiB leaves out the mapped files of BoltDB and LMDB, whose pages the kernel can reclaim.
func anonymousMiB(c *cluster.OneWay, m *cluster.Member) float64 {
	kib, err := strconv.ParseFloat(procFields(c, m, "status", "RssAnon:")[0], 64)
	c.Check(err)
	return kib / 1024
}

func procFields(c *cluster.OneWay, m *cluster.Member, file, after string) []string {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", m.PID(), file))
	c.Check(err)
	_, rest, _ := strings.Cut(string(data), after)
	return strings.Fields(rest)
}
