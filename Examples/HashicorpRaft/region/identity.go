package region

import "github.com/boltdb/bolt"

// An identity is the same in every delivery of a write. Its position is not, because a restore changes it.
type identity struct {
	Origin      string `json:"origin"`
	Incarnation uint64 `json:"incarnation"`
	Sequence    uint64 `json:"sequence"`
}

// record adds an identity to the applied ones, and reports whether it is new.
//
// The highest sequence number would not suffice, because a retried dead letter arrives after later writes. So each
// incarnation has a bucket of ranges, which maps a range's last number to its first. Without gaps, that is one row.
func record(applied *bolt.Bucket, id identity) (bool, error) {
	ranges, err := applied.CreateBucketIfNotExists(append(encodeNumber(id.Incarnation), id.Origin...))
	if err != nil {
		return false, err
	}
	first, last := id.Sequence, id.Sequence
	if nextLast, nextFirst := ranges.Cursor().Seek(encodeNumber(id.Sequence)); nextLast != nil {
		if decodeNumber(nextFirst) <= id.Sequence {
			return false, nil
		}
		if decodeNumber(nextFirst) == id.Sequence+1 {
			last = decodeNumber(nextLast)
		}
	}
	previousLast := encodeNumber(id.Sequence - 1)
	if previousFirst := ranges.Get(previousLast); id.Sequence > 0 && previousFirst != nil {
		first = decodeNumber(previousFirst)
		if err := ranges.Delete(previousLast); err != nil {
			return false, err
		}
	}
	return true, ranges.Put(encodeNumber(last), encodeNumber(first))
}
