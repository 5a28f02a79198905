// Package cluster runs members and a region as processes on loopback, for the demonstration, the long runs and the
// benchmark.
package cluster

import (
	"errors"
	"fmt"
	"math/rand"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Options describe the members.
type Options struct {
	Program     string // "member" or "testmember"
	Flags       []string
	WithoutPlug bool
}

// A Cluster has members in the region "us", and the remote region "eu". Use it from one goroutine.
type Cluster struct {
	Options // Changes take effect at a member's next start.
	Members []*Member
	Region  *Process

	t         Reporter
	dir       string
	programs  string
	processes []*Process
	lastPort  int
}

// A Member is a process of the key-value store.
type Member struct {
	*Process
	raftAddress string
}

// Start runs the region and three members. If those have plugs, it starts the replication.
func Start(t Reporter, options Options) *Cluster {
	c := &Cluster{Options: options, t: t, programs: os.Getenv("RAFTKV_PROGRAMS")}
	if c.programs == "" {
		t.Fatalf("RAFTKV_PROGRAMS must name the directory of the built programs; the script 'run' sets it")
	}
	dir, err := os.MkdirTemp("", "raftkv")
	c.Check(err)
	c.dir = dir
	t.Cleanup(c.close)
	// These ports are below the ephemeral range, so no outgoing connection takes one while its process is down.
	c.lastPort = 10000 + rand.New(rand.NewSource(time.Now().UnixNano())).Intn(20000)
	c.Region = c.newProcess("eu")
	c.StartRegion()
	c.Form()
	if !c.WithoutPlug {
		c.OnLeader("POST", "/replication", "", nil)
	}
	return c
}

func (c *Cluster) close() {
	for _, p := range c.processes {
		p.Kill()
	}
	if c.t.Failed() {
		const linesShown = 40
		for _, p := range c.processes {
			lines := strings.Split(p.Log(), "\n")
			if len(lines) > linesShown {
				lines = lines[len(lines)-linesShown:]
			}
			c.t.Logf("The log of %s ends with:\n%s", p.Name, strings.Join(lines, "\n"))
		}
	}
	os.RemoveAll(c.dir)
}

func (c *Cluster) freeAddress() (address string) {
	c.Await("a free port", func() error {
		c.lastPort++
		address = fmt.Sprint("127.0.0.1:", c.lastPort)
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		return listener.Close()
	})
	return address
}

func (c *Cluster) newProcess(name string) *Process {
	p := &Process{Name: name, Address: c.freeAddress(), cluster: c}
	c.processes = append(c.processes, p)
	return p
}

func (c *Cluster) newMember() *Member {
	return &Member{c.newProcess(fmt.Sprint("us-", len(c.processes))), c.freeAddress()}
}

// StartRegion starts the remote region with the data that it had.
func (c *Cluster) StartRegion() { c.Region.start("region", "/epoch", "-db", c.Region.dataPath()) }

// Form replaces any members with three new ones that have a new, empty log.
func (c *Cluster) Form() {
	for _, m := range c.Members {
		m.Wipe()
	}
	c.Members = []*Member{c.newMember()}
	c.Members[0].Start("-bootstrap")
	c.Add()
	c.Add()
}

// Add starts a new member, and makes it a voter.
func (c *Cluster) Add() *Member {
	m := c.newMember()
	m.Start()
	c.Members = append(c.Members, m)
	c.OnLeader("POST", "/members?http="+m.Address+"&raft="+m.raftAddress, "", nil)
	return m
}

// Remove ends a member for good.
func (c *Cluster) Remove(m *Member) {
	m.Wipe()
	c.Members = c.Others(m)
	c.OnLeader("DELETE", "/members?http="+m.Address, "", nil)
}

// Others returns all members but one.
func (c *Cluster) Others(excluded *Member) (others []*Member) {
	for _, m := range c.Members {
		if m != excluded {
			others = append(others, m)
		}
	}
	return others
}

// Leader waits for a member that considers itself the leader.
func (c *Cluster) Leader() (leader *Member) {
	c.Await("a leader", func() error {
		for _, m := range c.Members {
			var status struct{ Leader string }
			if m.Do("GET", "/status", "", &status) == nil && status.Leader == m.Address {
				leader = m
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return leader
}

// OnLeader repeats a request until some leader has executed it.
func (c *Cluster) OnLeader(method, path, body string, result any) {
	c.t.Helper()
	c.Await(method+" "+path, func() error { return c.Leader().Do(method, path, body, result) })
}

// Start starts the member with the data that it has.
func (m *Member) Start(flags ...string) {
	c := m.cluster
	m.start(c.Program, "/status", append(m.withOwnFlags(flags...), c.Flags...)...)
}

// Recover makes the stopped member the only voter, with the command that an operator uses.
func (m *Member) Recover() {
	c := m.cluster
	c.run(filepath.Join(c.programs, "member"), m.withOwnFlags("-recover", "-http", m.Address)...)
}

func (m *Member) withOwnFlags(flags ...string) []string {
	c := m.cluster
	flags = append(flags, "-dir", m.dataPath(), "-raft", m.raftAddress)
	if !c.WithoutPlug {
		flags = append(flags, "-remote", "http://"+c.Region.Address+"/batches")
	}
	return flags
}

// SaveData copies the directory of the stopped member, as a snapshot of its volume would.
func (m *Member) SaveData() { m.cluster.run("cp", "-a", m.dataPath(), m.dataPath()+".saved") }

// RestoreData kills the member, and replaces its directory with the copy that SaveData has made.
func (m *Member) RestoreData() {
	m.Wipe()
	m.cluster.Check(os.Rename(m.dataPath()+".saved", m.dataPath()))
}

// Call repeats a request to the member's plug until it succeeds.
func (m *Member) Call(request string, result any) {
	m.cluster.Await(request, func() error { return m.Do("POST", "/holdfast", request, result) })
}

// Snapshot makes the member compact its log.
func (m *Member) Snapshot() {
	m.cluster.Await("a snapshot", func() error { return m.Do("POST", "/raft/snapshot", "", nil) })
}

// A Queue is the state of one region in Holdfast.
type Queue struct {
	Region        string
	Entries, Dead int
	NeedsResync   bool
	LastError     string
}

// Queue waits until the member has applied all committed entries, and returns the remote region's queue.
func (m *Member) Queue() Queue {
	var health struct{ Regions []Queue }
	m.Call("look {}", nil)
	m.Call("health {}", &health)
	for _, queue := range health.Regions {
		if queue.Region == m.cluster.Region.Name {
			return queue
		}
	}
	m.cluster.t.Fatalf("%s does not know the remote region: %+v", m.Name, health)
	return Queue{}
}
