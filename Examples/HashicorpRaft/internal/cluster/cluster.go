package cluster

import (
	"errors"
	"fmt"
	"os"
)

// Options describe the members.
type Options struct {
	Program     string // "member" or "testmember"
	Flags       []string
	WithoutPlug bool
}

// A Cluster is one Raft cluster.
type Cluster struct {
	*Testbed
	Options // Changes take effect at a member's next start.
	Name    string
	Members []*Member

	layout  []string // the flags that give the members a plug
	queue   string   // the queue that Member.Queue returns
	created int      // the number of members so far, including the removed ones
}

// A Member is a process of the key-value store.
type Member struct {
	*Process
	cluster     *Cluster
	raftAddress string
}

func (b *Testbed) newCluster(name string, options Options) *Cluster {
	return &Cluster{Testbed: b, Options: options, Name: name}
}

// raftName is the value of the flag -cluster.
func (c *Cluster) raftName() string { return "kv-" + c.Name }

func (c *Cluster) newMember() *Member {
	c.created++
	return &Member{c.newProcess(fmt.Sprint(c.Name, "-", c.created)), c, c.freeAddress()}
}

// Form replaces any members with three new ones that have a new, empty log.
func (c *Cluster) Form() {
	c.bootstrap()
	c.Add()
	c.Add()
}

// bootstrap replaces any members with a single new one, and does not wait for its election.
func (c *Cluster) bootstrap() {
	for _, m := range c.Members {
		m.Wipe()
	}
	c.Members = []*Member{c.newMember()}
	c.run(c.program("member"), c.Members[0].withOwnFlags("-init")...)
	c.Members[0].Start()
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
			if m.serving.Load() && m.Do("GET", "/status", "", &status) == nil && status.Leader == m.Address {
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

// Set repeats a write until the cluster has acknowledged it.
func (c *Cluster) Set(key, value string) { c.OnLeader("PUT", "/keys/"+key, value, nil) }

// Delete repeats a delete until the cluster has acknowledged it.
func (c *Cluster) Delete(key string) { c.OnLeader("DELETE", "/keys/"+key, "", nil) }

// Start starts the member with the data that it has.
func (m *Member) Start(flags ...string) {
	c := m.cluster
	m.start(c.program(c.Program), "/status", append(m.withOwnFlags(flags...), c.Flags...)...)
}

func (m *Member) withOwnFlags(flags ...string) []string {
	c := m.cluster
	flags = append(flags, "-cluster", c.raftName(), "-dir", m.dataPath(), "-http", m.Address, "-raft", m.raftAddress)
	if !c.WithoutPlug {
		flags = append(flags, c.layout...)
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
	Region, Role, State string
	Entries, Dead       int
	NeedsResync         bool
	LastError           string
}

// queues waits until the member has applied all committed entries, and returns the queues of its plug.
func (m *Member) queues() []Queue {
	var health Health
	m.Call("look {}", nil)
	m.Call("health {}", &health)
	return health.Regions
}

// Queue returns the member's current queue for the remote region, or for the controller.
func (m *Member) Queue() Queue {
	queues := m.queues()
	for _, queue := range queues {
		if queue.Region == m.cluster.queue {
			return queue
		}
	}
	m.cluster.t.Fatalf("%s has no queue %q: %+v", m.Name, m.cluster.queue, queues)
	return Queue{}
}
