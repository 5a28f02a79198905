package main

import (
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

var errCut = errors.New("the network is cut")

// network is a raft.StreamLayer whose connections fail in both directions while cut is set. HTTP keeps working, so a
// deposed leader can still reach its clients and the region.
type network struct {
	net.Listener
	cut atomic.Bool
}

func (n *network) Accept() (net.Conn, error) { return n.wrap(n.Listener.Accept()) }

func (n *network) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return n.wrap(net.DialTimeout("tcp", string(address), timeout))
}

func (n *network) wrap(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return connection{conn, &n.cut}, nil
}

type connection struct {
	net.Conn
	cut *atomic.Bool
}

func (c connection) Read(data []byte) (int, error) {
	count, err := c.Conn.Read(data)
	if c.cut.Load() {
		c.Close()
		return 0, errCut
	}
	return count, err
}

func (c connection) Write(data []byte) (int, error) {
	if c.cut.Load() {
		c.Close()
		return 0, errCut
	}
	return c.Conn.Write(data)
}
