package kv

import (
	"errors"
	"flag"
	"net/url"
	"strings"
	"time"

	"example.com/raftkv/holdfast"
)

// Replication describes a cluster's plug.
type Replication struct {
	Local  string                       // this cluster's region, or on the controller the first primary
	Remote []string                     // the other regions that have a queue
	Sinks  map[string]holdfast.Endpoint // where each queue is delivered; an outbox needs none
	// Controller grants this region's leases. Without one, the region always accepts writes.
	Controller *holdfast.Controller
	// IsController is set for the cluster that chooses the primary of the others. It stores no keys.
	IsController bool
	// Lease is the duration of the leases in the deployment that the controller creates.
	Lease time.Duration
}

// A Layout is a cluster's place among the regions, as the command line gives it.
type Layout struct {
	cluster, region   string
	controller        holdfast.Endpoint
	remotes, controls []remote
	lease             time.Duration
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
	registerControllerFlags(flags, &l.controller)
	flags.Func("controls", "be the controller of `REGION=URL`; repeat it for each region, the first primary first",
		appendRemote(&l.controls))
	flags.DurationVar(&l.lease, "lease", defaultLease,
		"with -controls, the `duration` of a new deployment's leases; the request set-lease changes it later")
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
	hasController := l.controller.URL != ""
	switch {
	case l.cluster == "":
		return errors.New("name the Raft cluster with -cluster")
	case !hasController && l.controller != (holdfast.Endpoint{}):
		return errors.New("the controller's headers and certificates need -controller")
	case len(l.controls) == 0 && l.lease != defaultLease:
		return errors.New("-lease needs -controls, because the controller chooses the duration")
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
	r := &Replication{Local: l.region, Sinks: map[string]holdfast.Endpoint{}}
	for _, other := range l.remotes {
		// A receiver that knows the sender's name can refuse the batches from before a rollback.
		query := other.url.Query()
		query.Set("sender", l.cluster)
		other.url.RawQuery = query.Encode()
		r.Remote = append(r.Remote, other.region)
		r.Sinks[other.region] = holdfast.Endpoint{URL: other.url.String()}
	}
	return r
}
