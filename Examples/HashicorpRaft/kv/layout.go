package kv

import (
	"errors"
	"flag"
	"fmt"
	"net/url"
	"strings"
)

// controllerQueue is the only queue in the plug of a region that has a controller.
const controllerQueue = "controller"

// Replication describes a cluster's plug.
type Replication struct {
	Local  string            // this cluster's region, or on the controller the first primary
	Remote []string          // the other regions that have a queue
	Sinks  map[string]string // the URL to which each queue is delivered
	// Controller is the URL that grants this region's leases. Without one, the region always accepts writes.
	Controller string
	// IsController is set for the cluster that chooses the primary of the others. It stores no keys.
	IsController bool
}

// A Layout is a cluster's place among the regions, as the command line gives it.
type Layout struct {
	cluster, region, controller, peers string
	remotes, controls                  []remote
}

type remote struct {
	region string
	url    *url.URL
}

// RegisterFlags defines the flags, which must be the same on all members of a cluster.
func (l *Layout) RegisterFlags(flags *flag.FlagSet) {
	flags.StringVar(&l.cluster, "cluster", "", "the `name` of this Raft cluster, which no other cluster may have")
	flags.StringVar(&l.region, "region", "us", "the `name` of this cluster's region")
	flags.Func("remote", "send each change directly to `REGION=URL`; can be repeated", appendRemote(&l.remotes))
	flags.StringVar(&l.controller, "controller", "", "take leases from this `URL`, and send each change through it")
	flags.StringVar(&l.peers, "peers", "", "with -controller, the other `regions`, separated by commas")
	flags.Func("controls", "be the controller of `REGION=URL`; repeat it for each region, the first primary first",
		appendRemote(&l.controls))
}

func appendRemote(list *[]remote) func(string) error {
	return func(text string) error {
		region, address, _ := strings.Cut(text, "=")
		parsed, err := url.Parse(address)
		if err != nil || parsed.Host == "" {
			return errors.New("expected REGION=URL, such as eu=http://127.0.0.1:8100/batches")
		}
		*list = append(*list, remote{region, parsed})
		return nil
	}
}

// Configure sets the cluster's name and its replication. A cluster that only receives gets no plug.
func (l *Layout) Configure(config *Config) error {
	config.Cluster = l.cluster
	hasController := l.controller != ""
	switch {
	case l.cluster == "":
		return errors.New("name the Raft cluster with -cluster")
	case hasController != (l.peers != ""):
		return errors.New("-controller and -peers need each other")
	case hasController && len(l.remotes)+len(l.controls) > 0, len(l.remotes) > 0 && len(l.controls) > 0:
		return errors.New("use only one of -remote, -controller and -controls")
	case len(l.remotes) > 0:
		config.Replication = l.direct()
	case hasController:
		config.Replication = l.controlled()
	case len(l.controls) > 0:
		config.Replication = l.controlling()
	}
	return nil
}

// direct gives the plug a queue for each other region.
func (l *Layout) direct() *Replication {
	r := &Replication{Local: l.region, Sinks: map[string]string{}}
	for _, other := range l.remotes {
		// A receiver that knows the sender's name can refuse the batches from before a rollback.
		query := other.url.Query()
		query.Set("sender", l.cluster)
		other.url.RawQuery = query.Encode()
		r.Remote = append(r.Remote, other.region)
		r.Sinks[other.region] = other.url.String()
	}
	return r
}

// controlled makes the plug an outbox. The controller keeps the queues of the other regions, so that it knows which
// writes each of them lacks when it chooses a primary.
func (l *Layout) controlled() *Replication {
	base := strings.TrimSuffix(l.controller, "/")
	peers := url.Values{"region": strings.Split(l.peers, ",")}
	return &Replication{
		Local:      l.region,
		Remote:     []string{controllerQueue},
		Sinks:      map[string]string{controllerQueue: fmt.Sprint(base, "/append?", peers.Encode())},
		Controller: base,
	}
}

// controlling gives the plug a queue for every region, because any of them can become a secondary.
func (l *Layout) controlling() *Replication {
	r := &Replication{Local: l.controls[0].region, Sinks: map[string]string{}, IsController: true}
	for i, controlled := range l.controls {
		r.Sinks[controlled.region] = controlled.url.String()
		if i > 0 {
			r.Remote = append(r.Remote, controlled.region)
		}
	}
	return r
}
