// Package lease lets a process write only while its region holds the failover controller's lease. It needs only the
// standard library, and works with any controller that serves POST /lead as holdfast-node does.
package lease

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"sync"
	"time"
)

const (
	requestTimeout = 2 * time.Second
	retryInterval  = 250 * time.Millisecond
)

// ErrNotHeld means that the write has not begun, and that the client should try the primary region.
var ErrNotHeld = errors.New("this region holds no lease")

// A Keeper renews the lease of one process. Run one on every member of every region, because its requests are also the
// region's heartbeats.
type Keeper struct {
	Controller string // the controller's base URL
	Region     string
	// HasQuorum reports whether this member belongs to a majority of its cluster.
	HasQuorum func() bool
	// IsDrained reports whether the controller has every write that this region has committed.
	IsDrained func() bool

	mu       sync.Mutex
	primary  string
	epoch    uint64
	caughtUp uint64    // the last epoch in which a lease came without a backlog
	until    time.Time // on the monotonic clock, which stands still while the machine is suspended
	writing  int
}

// A grant is the controller's response to a request.
type grant struct {
	ActingPrimary    string
	Epoch            uint64
	ValidMs, AgainMs int64
	Backlog          *uint64 // set while this region has not received all writes of the previous primary
	AsksDrained      bool
	Closing          uint64 // the number of the pending switchover
}

// Write calls commit with the lease's epoch, or else returns ErrNotHeld. It cannot interrupt commit, which must take
// less than half a lease.
func (k *Keeper) Write(commit func(epoch uint64) error) error {
	epoch, err := k.begin()
	if err != nil {
		return err
	}
	defer k.end()
	return commit(epoch)
}

func (k *Keeper) begin() (epoch uint64, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !time.Now().Before(k.until) {
		return 0, fmt.Errorf("%w; the last known primary is %q", ErrNotHeld, k.primary)
	}
	k.writing++
	return k.epoch, nil
}

func (k *Keeper) end() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.writing--
}

// Run renews the lease until ctx is done.
func (k *Keeper) Run(ctx context.Context) {
	var random [8]byte
	if _, err := rand.Read(random[:]); err != nil {
		log.Panicf("cannot choose a process number: %v", err)
	}
	process := binary.BigEndian.Uint64(random[:]) >> 11 // The protocol allows 53 bits.
	address := fmt.Sprintf("%s/lead?region=%s&process=%d", k.Controller, url.QueryEscape(k.Region), process)

	var drained string
	var failing bool
	for ctx.Err() == nil {
		asked := time.Now()
		g, err := k.request(ctx, address+drained)
		if err != nil && !failing && ctx.Err() == nil {
			log.Printf("cannot renew the lease: %v", err)
		}
		failing = err != nil
		// The confirmation is valid for one request only, because any response can allow new writes.
		drained = ""
		interval := retryInterval
		if err == nil {
			interval = time.Duration(g.AgainMs) * time.Millisecond
			if isIdle := k.accept(g, asked); isIdle && g.AsksDrained && k.IsDrained() {
				drained = fmt.Sprint("&drained=", g.Closing)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Until(asked.Add(interval))):
		}
	}
}

func (k *Keeper) request(ctx context.Context, address string) (g grant, err error) {
	// The survivor of a region that has lost its quorum must fall silent, or no other region would take over.
	if !k.HasQuorum() {
		return g, errors.New("this member has no quorum")
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, nil)
	if err != nil {
		return g, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return g, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 4096))
	if err != nil {
		return g, err
	}
	if response.StatusCode != http.StatusOK {
		return g, fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(body))
	}
	err = json.Unmarshal(body, &g)
	return g, err
}

// accept records the response to a request that was sent at asked, and reports whether no write is in progress.
func (k *Keeper) accept(g grant, asked time.Time) (isIdle bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if g.Epoch != k.epoch || g.AsksDrained {
		k.until = time.Time{}
	}
	k.primary = g.ActingPrimary
	k.epoch = g.Epoch
	if g.ValidMs > 0 && !g.AsksDrained && (g.Backlog == nil || k.caughtUp == g.Epoch) {
		k.caughtUp = g.Epoch
		// The second half of the lease is left for the commits that have begun in the first.
		k.until = asked.Add(time.Duration(g.ValidMs) * time.Millisecond / 2)
	}
	return k.writing == 0
}
