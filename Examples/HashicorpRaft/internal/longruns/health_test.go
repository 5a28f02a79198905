package longruns

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"testing"

	"example.com/raftkv/internal/cluster"
)

func TestALeaderWhoseDiskHangsMakesWayForAnother(t *testing.T) {
	if exec.Command("strace", "-qq", "-e", "trace=none", "true").Run() != nil {
		t.Skip("this test needs strace")
	}
	c := start(t, testMembers)
	w := c.Write("key").Advance(burst)
	hung := c.Leader()
	tracer := exec.Command("strace", "-f", "-qq", "-o", "/dev/null", "-p", fmt.Sprint(hung.PID()),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=600s")
	c.Check(tracer.Start())
	release := func() {
		tracer.Process.Kill()
		tracer.Wait()
	}
	t.Cleanup(release)

	// The process cannot be reaped while one of its threads is held, just as with a real disk.
	hung.ExpectExit()
	c.Await("another leader", func() error {
		for _, m := range c.Others(hung) {
			var status struct{ Leader string }
			if m.Do("GET", "/status", "", &status) == nil && status.Leader == m.Address {
				return nil
			}
		}
		return errors.New("there is none")
	})
	c.Set("later", "value")
	if connection, err := net.Dial("tcp", hung.Address); err == nil {
		connection.Close()
		t.Error("the member that has exited still accepts connections, on which its clients would wait")
	}
	release()
	const exitIOError = 74
	hung.AwaitExit(exitIOError)
	hung.Start()
	c.Verify(w.Advance(burst).Stop())
}

func TestAMemberIsReadyOnlyWhileItReachesItsCluster(t *testing.T) {
	c := start(t, testMembers)
	for round := 0; round < rounds(t); round++ {
		m := victim(t, c, round)
		awaitReadiness(c, m, true)
		c.Check(m.Do("POST", "/test/cut", "", nil))
		awaitReadiness(c, m, false)
		for _, other := range c.Others(m) {
			awaitReadiness(c, other, true)
		}
		c.Check(m.Do("POST", "/test/heal", "", nil))
		awaitReadiness(c, m, true)
	}
}

func TestAMemberWhosePlugHasStoppedIsNotReady(t *testing.T) {
	c := start(t, testMembers)
	m := c.Leader()
	awaitReadiness(c, m, true)
	// The entry has the plug's tag, but is not Holdfast's. The engine keeps its leader and still commits.
	c.OnLeader("POST", "/raft/entries", "H\x00\x00\x00\x00\x00\x00\x00\x00\x05set x", nil)
	awaitReadiness(c, m, false)
}

func awaitReadiness(c *cluster.OneWay, m *cluster.Member, isReady bool) {
	c.Await(fmt.Sprintf("the readiness of %s to be %v", m.Name, isReady), func() error {
		err := m.Do("GET", "/ready", "", nil)
		if isReady && err == nil || !isReady && hasStatus(err, http.StatusServiceUnavailable) {
			return nil
		}
		return fmt.Errorf("the response is %v", err)
	})
}
