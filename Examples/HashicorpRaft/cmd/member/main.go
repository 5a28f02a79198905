// Command member runs one member of the key-value store in any region, or of the failover controller.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"example.com/raftkv/kv"
)

var (
	dir         = flag.String("dir", "data", "the member's directory")
	httpAddress = flag.String("http", "127.0.0.1:8001", "the address of the API, which also identifies the member")
	raftAddress = flag.String("raft", "127.0.0.1:9001", "the address for Raft")
	initialise  = flag.Bool("init", false, "prepare the directory of a new cluster's first member, and exit")
	bootstrap   = flag.Bool("bootstrap", false, "for tests: like -init, but keep running; unsafe after a lost disk")
	recovery    = flag.Bool("recover", false, "make this member the only voter after a lost quorum, and exit")
	layout      kv.Layout
)

func main() {
	layout.RegisterFlags(flag.CommandLine)
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	transport, err := raft.NewTCPTransport(*raftAddress, nil, 3, 10*time.Second, os.Stderr)
	if err != nil {
		return err
	}
	config := kv.Config{Dir: *dir, Raft: raft.DefaultConfig(), Transport: transport, Bootstrap: *bootstrap}
	config.Raft.LocalID = raft.ServerID(*httpAddress)
	config.Raft.LogLevel = "INFO"
	if err := layout.Configure(&config); err != nil {
		return err
	}
	// The member exits after these steps, so that their flags cannot stay in a service's command and split the cluster.
	switch {
	case *initialise && *recovery:
		return errors.New("use only one of -init and -recover")
	case *initialise:
		return kv.Init(config)
	case *recovery:
		return kv.Recover(config)
	}
	store, err := kv.Open(config)
	if err != nil {
		return err
	}

	server := &http.Server{Addr: *httpAddress, Handler: store.Handler(), ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		store.Close()
		return err
	case <-ctx.Done():
		server.Close()
		return store.Close()
	}
}
