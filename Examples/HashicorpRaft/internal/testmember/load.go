package main

import (
	"fmt"
	"net/http"
	"strconv"
	"sync/atomic"

	"example.com/raftkv/kv"
)

// loadKeys bounds the store's own memory.
const loadKeys = 1000

// loadHandler takes "CALLERS WRITES", and sets that many values of 128 bytes without the cost of HTTP.
type loadHandler struct{ store *kv.Store }

func (h loadHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var callers, writes int64
	if _, err := fmt.Fscan(r.Body, &callers, &writes); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var next atomic.Int64
	results := make(chan error)
	for i := int64(0); i < callers; i++ {
		go func() {
			var err error
			for n := next.Add(1); n <= writes && err == nil; n = next.Add(1) {
				err = h.store.Set("k"+strconv.FormatInt(n%loadKeys, 10), fmt.Sprintf("%0128d", n))
			}
			results <- err
		}()
	}
	var failure error
	for i := int64(0); i < callers; i++ {
		if err := <-results; err != nil {
			failure = err
		}
	}
	if failure != nil {
		http.Error(w, failure.Error(), http.StatusServiceUnavailable)
	}
}
