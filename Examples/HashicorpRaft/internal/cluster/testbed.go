// Package cluster runs regions as processes on loopback, for the demonstrations, the long runs and the benchmark.
package cluster

import (
	"fmt"
	"math/rand"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Each testbed has a block of ports. They are below the ephemeral range, so no outgoing connection takes one while its
// process is down.
const (
	firstPort  = 10000
	blockPorts = 500
	blocks     = 40
)

// A Testbed owns the processes, the files and the ports of one run. Use it from one goroutine.
type Testbed struct {
	t         Reporter
	dir       string
	programs  string
	processes []*Process
	block     int // the first port of the block
	lastPort  int // relative to block
}

func newTestbed(t Reporter) *Testbed {
	b := &Testbed{t: t, programs: os.Getenv("RAFTKV_PROGRAMS")}
	if b.programs == "" {
		t.Fatalf("RAFTKV_PROGRAMS must name the directory of the built programs; the script 'run' sets it")
	}
	b.reservePorts()
	dir, err := os.MkdirTemp("", "raftkv")
	b.Check(err)
	b.dir = dir
	t.Cleanup(b.close)
	return b
}

// reservePorts listens on the first port of a block until the run ends, which keeps concurrent runs out of that block.
func (b *Testbed) reservePorts() {
	random := rand.New(rand.NewSource(time.Now().UnixNano()))
	b.Await("a free block of ports", func() error {
		b.block = firstPort + blockPorts*random.Intn(blocks)
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", b.block))
		if err == nil {
			b.t.Cleanup(func() { listener.Close() })
		}
		return err
	})
}

func (b *Testbed) freeAddress() (address string) {
	b.Await("a free port", func() error {
		b.lastPort = b.lastPort%(blockPorts-1) + 1
		address = fmt.Sprint("127.0.0.1:", b.block+b.lastPort)
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		return listener.Close()
	})
	return address
}

func (b *Testbed) program(name string) string { return filepath.Join(b.programs, name) }

func (b *Testbed) newProcess(name string) *Process {
	p := &Process{Name: name, Address: b.freeAddress(), testbed: b}
	b.processes = append(b.processes, p)
	return p
}

func (b *Testbed) close() {
	for _, p := range b.processes {
		p.Kill()
	}
	if b.t.Failed() {
		const linesShown = 40
		for _, p := range b.processes {
			lines := strings.Split(p.Log(), "\n")
			if len(lines) > linesShown {
				lines = lines[len(lines)-linesShown:]
			}
			b.t.Logf("The log of %s ends with:\n%s", p.Name, strings.Join(lines, "\n"))
		}
	}
	os.RemoveAll(b.dir)
}
