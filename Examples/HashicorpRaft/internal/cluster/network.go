package cluster

import (
	"bytes"
	"io"
	"math/rand"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
)

// A Link is one kind of traffic between two clusters.
type Link struct {
	From, To string
	Path     string // "/lead", "/append" or "/batches"
}

// One response in this many is lost after its batch was committed, so that the sender repeats the batch.
const batchesPerLoss = 20

// A network carries all HTTP requests between the clusters. It stands in for their load balancers, and can fail.
type network struct {
	server  *httptest.Server
	batches atomic.Int64

	mu       sync.Mutex
	backends map[string][]backend
	isCut    func(Link) bool
	isolated string // a region that reaches only its own machines
}

type backend struct {
	process *Process
	site    string // the region of its machine, or "" for a machine outside all regions
}

func newNetwork(t Reporter) *network {
	n := &network{backends: map[string][]backend{}}
	n.server = httptest.NewServer(n)
	t.Cleanup(func() {
		n.server.CloseClientConnections()
		n.server.Close()
	})
	return n
}

// url returns the address at which one cluster reaches another.
func (n *network) url(from, to string) string { return n.server.URL + "/" + from + "/" + to }

func (n *network) change(update func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	update()
}

// route returns a random process that can serve the link, or nil.
func (n *network) route(link Link) *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isCut != nil && n.isCut(link) {
		return nil
	}
	var reachable []*Process
	for _, b := range n.backends[link.To] {
		if b.process.serving.Load() && (n.isolated == "" || (b.site == n.isolated) == (link.From == n.isolated)) {
			reachable = append(reachable, b.process)
		}
	}
	if len(reachable) == 0 {
		return nil
	}
	return reachable[rand.Intn(len(reachable))]
}

// ServeHTTP forwards a request for /FROM/TO/PATH.
func (n *network) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	parts := strings.SplitN(r.URL.Path, "/", 4)
	body, err := io.ReadAll(r.Body)
	if err != nil || len(parts) < 4 {
		http.Error(w, "the request is incomplete", http.StatusBadGateway)
		return
	}
	link := Link{From: parts[1], To: parts[2], Path: "/" + parts[3]}
	target := n.route(link)
	if target == nil {
		http.Error(w, link.To+" is unreachable", http.StatusBadGateway)
		return
	}
	address := "http://" + target.Address + link.Path + "?" + r.URL.RawQuery
	request, err := http.NewRequestWithContext(r.Context(), r.Method, address, bytes.NewReader(body))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	request.Header = r.Header.Clone()
	response, err := client.Do(request)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer response.Body.Close()
	if len(body) > 0 && response.StatusCode == http.StatusOK && n.batches.Add(1)%batchesPerLoss == 0 {
		http.Error(w, "the response was lost", http.StatusBadGateway)
		return
	}
	for name, values := range response.Header {
		w.Header()[name] = values
	}
	w.WriteHeader(response.StatusCode)
	io.Copy(w, response.Body)
}
