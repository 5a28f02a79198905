// Command region runs the remote region, which receives the cluster's changes.
package main

import (
	"flag"
	"log"
	"net/http"
	"time"

	"example.com/raftkv/region"
)

func main() {
	path := flag.String("db", "region.db", "the database file")
	address := flag.String("http", "127.0.0.1:8100", "the address to listen on")
	flag.Parse()

	r, err := region.Open(*path)
	if err != nil {
		log.Fatal(err)
	}
	// Each batch is durable before its response, so the process needs no orderly shutdown.
	server := &http.Server{Addr: *address, Handler: r, ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}
