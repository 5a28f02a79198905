// Command testmember is a member that can also cut its Raft connections, and generate load within its process.
package main

import (
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/hashicorp/raft"

	"example.com/raftkv/kv"
)

func main() {
	config := kv.Config{Raft: raft.DefaultConfig()}
	flag.StringVar(&config.Dir, "dir", "", "the member's directory")
	flag.BoolVar(&config.Bootstrap, "bootstrap", false, "start a new cluster with this member")
	flag.Uint64Var(&config.Raft.TrailingLogs, "trailing", config.Raft.TrailingLogs, "entries kept after a snapshot")
	flag.Uint64Var(&config.Raft.SnapshotThreshold, "snapshot-threshold", config.Raft.SnapshotThreshold,
		"new entries for which a snapshot is due")
	flag.DurationVar(&config.Raft.SnapshotInterval, "snapshot-interval", config.Raft.SnapshotInterval,
		"how often that is checked")
	httpAddress := flag.String("http", "127.0.0.1:8001", "the address of the API")
	raftAddress := flag.String("raft", "127.0.0.1:9001", "the address for Raft")
	deliver := flag.Bool("deliver", true, "deliver the queue")
	var layout kv.Layout
	layout.RegisterFlags(flag.CommandLine)
	flag.Parse()

	listener, err := net.Listen("tcp", *raftAddress)
	if err != nil {
		log.Fatal(err)
	}
	network := &network{Listener: listener}
	config.Transport = raft.NewNetworkTransport(network, 3, 10*time.Second, os.Stderr)
	config.Raft.LocalID = raft.ServerID(*httpAddress)
	config.Raft.LogLevel = "INFO"
	if err := layout.Configure(&config); err != nil {
		log.Fatal(err)
	}
	if config.Replication != nil && !*deliver {
		config.Replication.Sinks = nil
	}
	store, err := kv.Open(config)
	if err != nil {
		log.Fatal(err)
	}

	mux := http.NewServeMux()
	mux.Handle("/", store.Handler())
	mux.Handle("/test/load", loadHandler{store})
	mux.HandleFunc("/test/heap", serveCHeap)
	mux.HandleFunc("/test/cut", func(http.ResponseWriter, *http.Request) { network.cut.Store(true) })
	mux.HandleFunc("/test/heal", func(http.ResponseWriter, *http.Request) { network.cut.Store(false) })
	err = http.ListenAndServe(*httpAddress, mux)
	store.Close()
	log.Fatal(err)
}
