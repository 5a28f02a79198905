// Package version gives each key a version, so that all regions end with the same value whatever the order in which
// the writes arrive. It needs only the standard library.
package version

import (
	"encoding/binary"
	"fmt"
)

// A Version orders the writes of one key. Send it in the write's clock.
//
// The epoch is compared first, so a write that a failed primary had not shipped never replaces one of its successor,
// whatever their clocks say.
type Version struct {
	Epoch  uint64 // the epoch of the lease under which the write was made, or 0 without a controller
	TimeMs int64
	Writer string // the name of the Raft cluster that accepted the write, which breaks ties
}

// Before reports whether v is older than other.
func (v Version) Before(other Version) bool {
	if v.Epoch != other.Epoch {
		return v.Epoch < other.Epoch
	}
	if v.TimeMs != other.TimeMs {
		return v.TimeMs < other.TimeMs
	}
	return v.Writer < other.Writer
}

const numberBytes = 16

// Encode returns the epoch and the time in 8 bytes each, followed by the writer.
func (v Version) Encode() []byte {
	data := make([]byte, 0, numberBytes+len(v.Writer))
	data = binary.BigEndian.AppendUint64(data, v.Epoch)
	data = binary.BigEndian.AppendUint64(data, uint64(v.TimeMs))
	return append(data, v.Writer...)
}

// Decode is the inverse of Encode.
func Decode(data []byte) (Version, error) {
	if len(data) <= numberBytes {
		return Version{}, fmt.Errorf("a version has more than %d bytes, and this one has %d", numberBytes, len(data))
	}
	return Version{
		Epoch:  binary.BigEndian.Uint64(data),
		TimeMs: int64(binary.BigEndian.Uint64(data[8:])),
		Writer: string(data[numberBytes:]),
	}, nil
}

// A Table has the version of each key, and belongs in the replicated state. It keeps the versions of deleted keys too,
// because a late write would otherwise bring such a key back.
type Table map[string]Version

// Stamp records a write of this cluster's own clients. Such a write must replace the value that its client could have
// read, even if the local clock is behind, so Stamp raises its time if necessary.
//
// If a later primary has written the key, Stamp returns false, and you must refuse the write. That happens when a
// process is paused between the check of its lease and the commit.
func (t Table) Stamp(key string, v Version) bool {
	old := t[key]
	if v.Epoch < old.Epoch {
		return false
	}
	if !old.Before(v) {
		v.TimeMs = old.TimeMs + 1
	}
	t[key] = v
	return true
}

// Accept reports whether a write of another cluster is newer than the key's value, and if so records its version.
func (t Table) Accept(key string, v Version) bool {
	if !t[key].Before(v) {
		return false
	}
	t[key] = v
	return true
}

// Revoke gives the lowest version to each key that writer has written last, so that any write replaces it. A cluster
// that has gone back to an earlier state needs this, because its older values would lose against its own lost writes.
func (t Table) Revoke(writer string) {
	for key, v := range t {
		if v.Writer == writer {
			t[key] = Version{Writer: writer}
		}
	}
}

// IsRevoked reports whether Revoke has set this version.
func (v Version) IsRevoked() bool { return v.TimeMs == 0 }

// RemoveRevoked removes and returns the keys of writer that no write has replaced since Revoke.
func (t Table) RemoveRevoked(writer string) (keys []string) {
	for key, v := range t {
		if v.Writer == writer && v.IsRevoked() {
			delete(t, key)
			keys = append(keys, key)
		}
	}
	return keys
}
