package kv

import (
	"encoding/binary"
	"fmt"
)

// An op is the first byte of a log entry. It tells the store's own entries from those of the plug.
type op byte

const (
	opSet     op = 'S' // key, value, version
	opDelete  op = 'D' // key, an empty value, version
	opReceive op = 'R' // a batch from another region

	// A member without a plug cannot apply the following entries.
	opEnable       op = 'E' // no arguments; says that every member has a plug
	opHoldfast     op = 'H' // an entry that a plug has proposed
	opResyncBegin  op = 'B' // the resync's ID, regions...
	opResyncKeys   op = 'K' // the resync's ID, keys...
	opResyncMarker op = 'M' // the resync's ID, the marker's key, the cluster's name
)

var minArgs = map[op]int{
	opSet: 3, opDelete: 3, opReceive: 1,
	opEnable: 0, opHoldfast: 1, opResyncBegin: 2, opResyncKeys: 2, opResyncMarker: 3,
}

func (o op) needsPlug() bool { return o != opSet && o != opDelete && o != opReceive }

// An entry is encoded as its op, its time in 8 bytes, and its arguments, each after its length as a varint.
type entry struct {
	op     op
	timeMs int64 // The proposer chooses it, so that all members queue a write with the same time.
	args   [][]byte
}

const headerBytes = 9

func (e entry) encode() []byte {
	size := headerBytes
	for _, arg := range e.args {
		size += binary.MaxVarintLen32 + len(arg)
	}
	data := append(make([]byte, 0, size), byte(e.op))
	data = binary.BigEndian.AppendUint64(data, uint64(e.timeMs))
	for _, arg := range e.args {
		data = binary.AppendUvarint(data, uint64(len(arg)))
		data = append(data, arg...)
	}
	return data
}

func decodeEntry(data []byte) (entry, error) {
	if len(data) < headerBytes {
		return entry{}, fmt.Errorf("%w: the entry's header is truncated", ErrInvalid)
	}
	e := entry{op: op(data[0]), timeMs: int64(binary.BigEndian.Uint64(data[1:])), args: make([][]byte, 0, 3)}
	for rest := data[headerBytes:]; len(rest) > 0; {
		size, n := binary.Uvarint(rest)
		if n <= 0 || size > uint64(len(rest)-n) {
			return entry{}, fmt.Errorf("%w: an argument of the entry is truncated", ErrInvalid)
		}
		end := n + int(size)
		e.args = append(e.args, rest[n:end])
		rest = rest[end:]
	}
	if count, known := minArgs[e.op]; !known || len(e.args) < count {
		return entry{}, fmt.Errorf("%w: no entry has the op %q and %d arguments", ErrInvalid, e.op, len(e.args))
	}
	return e, nil
}
