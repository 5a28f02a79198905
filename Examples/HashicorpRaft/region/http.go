package region

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/boltdb/bolt"
)

const maxBatchBytes = 32 << 20

// A write is one line of a batch.
type write struct {
	identity
	Kind      string `json:"kind"`
	Key       string `json:"key"`
	BinaryKey []byte `json:"keyBase64"`
	Value     []byte `json:"valueBase64"`
}

// ServeHTTP receives batches at POST /batches, and serves GET /keys and GET /epoch. It has no authentication.
func (r *Region) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var result any
	var err error
	switch request.Method + " " + request.URL.Path {
	case "POST /batches":
		if status, err := r.receive(request.Header, http.MaxBytesReader(w, request.Body, maxBatchBytes)); err != nil {
			http.Error(w, err.Error(), status)
		}
		return
	case "GET /keys":
		result, err = r.Values()
	case "GET /epoch":
		result, err = r.Epoch()
	default:
		http.NotFound(w, request)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	json.NewEncoder(w).Encode(result)
}

// receive advertises neither compression nor pipelining, so the sender posts one plain batch at a time.
func (r *Region) receive(header http.Header, body io.Reader) (status int, err error) {
	if header.Get("Holdfast-Probe") != "" {
		return http.StatusOK, nil
	}
	if header.Get("Content-Encoding") != "" {
		return http.StatusUnsupportedMediaType, errors.New("send the batch uncompressed")
	}
	epoch, err := strconv.ParseUint(header.Get("Holdfast-Epoch"), 10, 64)
	if err != nil {
		return http.StatusBadRequest, errors.New("the header Holdfast-Epoch must have the sender's epoch")
	}
	batch, err := decodeBatch(body)
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		return http.StatusRequestEntityTooLarge, err
	}
	if err != nil {
		return http.StatusBadRequest, err
	}
	switch err := r.apply(batch, epoch); {
	case errors.Is(err, errStaleEpoch):
		return http.StatusConflict, err
	case err != nil:
		// The sender retries a 503 indefinitely. A 500 would count as a rejection of the writes.
		return http.StatusServiceUnavailable, err
	}
	return http.StatusOK, nil
}

func decodeBatch(body io.Reader) ([]write, error) {
	var batch []write
	decoder := json.NewDecoder(body)
	for line := 1; ; line++ {
		var w write
		if err := decoder.Decode(&w); err == io.EOF {
			return batch, nil
		} else if err != nil {
			return nil, fmt.Errorf("line %d: %w", line, err)
		}
		if w.BinaryKey != nil {
			w.Key = string(w.BinaryKey)
		}
		if w.Origin == "" || (w.Kind != "put" && w.Kind != "delete") {
			return nil, fmt.Errorf("line %d: a write needs an identity, and the kind put or delete", line)
		}
		if w.Key == "" || len(w.Key) > bolt.MaxKeySize {
			return nil, fmt.Errorf("line %d: a key must have 1 to %d bytes", line, bolt.MaxKeySize)
		}
		batch = append(batch, w)
	}
}
