// Package receiver receives Holdfast's batches through a Raft log, and applies each write exactly once. It accepts any
// number of senders, and needs only the standard library.
//
// A Handler commits each batch as one log entry. The state machine passes that entry to a Ledger, which is part of the
// replicated state, so a write and the record of its identity take effect together on every member.
package receiver

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sort"
	"strconv"
)

// maxBatchBytes keeps a batch small enough for one log entry. After a 413, the sender finds this limit by itself.
const maxBatchBytes = 1 << 20

var (
	// ErrRejected is what Handler.Commit wraps if the batch is invalid, so that no retry can succeed.
	ErrRejected = errors.New("the batch is invalid")
	// ErrStaleEpoch means that the sender has been rolled back since it sent the batch.
	ErrStaleEpoch = errors.New("the sender's epoch is stale")
)

// A Source is a log that numbers its writes.
type Source struct {
	Origin      string
	Incarnation uint64
}

// A Write is one change. Its source and its sequence number are its identity, which is the same in every delivery.
type Write struct {
	Source
	Sequence uint64
	IsDelete bool
	Key      string
	Value    []byte
	Clock    []byte
}

// A Batch is one request of a sender.
type Batch struct {
	// Sender is the URL's parameter "sender". If it is set, the Ledger refuses a batch whose Epoch is below that of an
	// earlier one from this sender. The epochs of different senders are unrelated, and are never compared.
	Sender string
	Epoch  uint64
	Writes []Write
}

// Encode returns the batch as the contents of a log entry.
func (b Batch) Encode() ([]byte, error) {
	var buffer bytes.Buffer
	err := gob.NewEncoder(&buffer).Encode(b)
	return buffer.Bytes(), err
}

// Decode is the inverse of Batch.Encode.
func Decode(entry []byte) (b Batch, err error) {
	err = gob.NewDecoder(bytes.NewReader(entry)).Decode(&b)
	return b, err
}

// A Handler serves the delivery protocol. It advertises neither compression nor pipelining, so each sender posts one
// plain batch at a time.
type Handler struct {
	// Commit proposes the batch, and returns the result of applying it. It must work on followers too.
	Commit func(Batch) error
	// Ready returns an error while this member cannot commit, for example because its cluster has no quorum.
	Ready func() error
}

func (h Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// A successful probe counts as a heartbeat, and would keep a region that cannot commit eligible for promotion.
	if r.Header.Get("Holdfast-Probe") != "" {
		if err := h.Ready(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
		return
	}
	if r.Header.Get("Content-Encoding") != "" {
		http.Error(w, "send the batch uncompressed", http.StatusUnsupportedMediaType)
		return
	}
	batch, receipt, err := readBatch(w, r)
	if err == nil {
		err = h.Commit(batch)
	}
	if err != nil {
		http.Error(w, err.Error(), statusCode(err))
		return
	}
	w.Header().Set("Holdfast-Applied", receipt)
}

func statusCode(err error) int {
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, ErrRejected):
		return http.StatusBadRequest
	case errors.Is(err, ErrStaleEpoch):
		return http.StatusConflict
	default:
		// The sender retries a 503 indefinitely. A 500 would count as a rejection of the writes.
		return http.StatusServiceUnavailable
	}
}

// readBatch also returns the receipt, which names the batch's last line.
func readBatch(w http.ResponseWriter, r *http.Request) (batch Batch, receipt string, err error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBatchBytes))
	if err != nil {
		return Batch{}, "", err
	}
	batch = Batch{Sender: r.URL.Query().Get("sender")}
	if batch.Sender != "" {
		if batch.Epoch, err = strconv.ParseUint(r.Header.Get("Holdfast-Epoch"), 10, 64); err != nil {
			return Batch{}, "", fmt.Errorf("%w: the header Holdfast-Epoch must have the sender's epoch", ErrRejected)
		}
	}
	for decoder := json.NewDecoder(bytes.NewReader(body)); ; {
		write, place, err := readWrite(decoder)
		if err == io.EOF {
			return batch, receipt, nil
		}
		if err != nil {
			return Batch{}, "", fmt.Errorf("%w: line %d: %v", ErrRejected, len(batch.Writes)+1, err)
		}
		batch.Writes, receipt = append(batch.Writes, write), place
	}
}

// readWrite also returns the write's place in the sender's queue, as REGION/POSITION.
func readWrite(decoder *json.Decoder) (Write, string, error) {
	var line struct {
		Source
		Sequence, Position                  uint64
		Region, Kind, Key                   string
		KeyBase64, ValueBase64, ClockBase64 []byte
	}
	if err := decoder.Decode(&line); err != nil {
		return Write{}, "", err
	}
	if line.Origin == "" || (line.Kind != "put" && line.Kind != "delete") {
		return Write{}, "", errors.New("a write needs an identity, and the kind put or delete")
	}
	if line.KeyBase64 != nil {
		line.Key = string(line.KeyBase64)
	}
	return Write{
		Source:   line.Source,
		Sequence: line.Sequence,
		IsDelete: line.Kind == "delete",
		Key:      line.Key,
		Value:    line.ValueBase64,
		Clock:    line.ClockBase64,
	}, line.Region + "/" + strconv.FormatUint(line.Position, 10), nil
}

// A Range has the sequence numbers from First to Last.
type Range struct{ First, Last uint64 }

// A Ledger records which writes have been applied. Keep it in the replicated state and in its snapshots.
type Ledger struct {
	// Applied has ascending ranges. The highest number would not suffice, because a retried dead letter arrives after
	// later writes. A source needs one more range for each gap in its numbers.
	Applied map[Source][]Range
	Epochs  map[string]uint64 // the highest epoch of each named sender
}

// NewLedger returns an empty ledger.
func NewLedger() Ledger {
	return Ledger{Applied: map[Source][]Range{}, Epochs: map[string]uint64{}}
}

// Clone returns a copy that later calls of Apply do not change.
func (l Ledger) Clone() Ledger {
	copied := NewLedger()
	for source, ranges := range l.Applied {
		copied.Applied[source] = append([]Range(nil), ranges...)
	}
	for sender, epoch := range l.Epochs {
		copied.Epochs[sender] = epoch
	}
	return copied
}

// Apply records a committed batch, and returns those of its writes that are new. Apply them in the same step.
func (l Ledger) Apply(batch Batch) ([]Write, error) {
	if batch.Sender != "" {
		// A rollback raises the sender's epoch. A batch from before it must not bring back the writes that it undid.
		if highest := l.Epochs[batch.Sender]; batch.Epoch < highest {
			return nil, fmt.Errorf("%w: %s has sent epoch %d before", ErrStaleEpoch, batch.Sender, highest)
		}
		l.Epochs[batch.Sender] = batch.Epoch
	}
	var fresh []Write
	for _, w := range batch.Writes {
		if l.record(w.Source, w.Sequence) {
			fresh = append(fresh, w)
		}
	}
	return fresh, nil
}

// record adds an identity, and reports whether it is new.
func (l Ledger) record(source Source, number uint64) bool {
	ranges := l.Applied[source]
	next := sort.Search(len(ranges), func(i int) bool { return ranges[i].Last >= number })
	if next < len(ranges) && ranges[next].First <= number {
		return false
	}
	joinsPrevious := next > 0 && ranges[next-1].Last == number-1
	joinsNext := next < len(ranges) && ranges[next].First == number+1
	switch {
	case joinsPrevious && joinsNext:
		ranges[next-1].Last = ranges[next].Last
		ranges = append(ranges[:next], ranges[next+1:]...)
	case joinsPrevious:
		ranges[next-1].Last = number
	case joinsNext:
		ranges[next].First = number
	default:
		ranges = append(ranges, Range{})
		copy(ranges[next+1:], ranges[next:])
		ranges[next] = Range{number, number}
	}
	l.Applied[source] = ranges
	return true
}
