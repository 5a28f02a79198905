// Package region keeps another region's copy of the keys. It receives them by Holdfast's delivery protocol, and does
// not need libholdfast.
package region

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/boltdb/bolt"
)

// Writes with these keys enclose a resync. They are a convention of this store, and mean nothing to Holdfast.
const (
	ResyncBeginKey = "\x00resync-begin"
	ResyncEndKey   = "\x00resync-end"
)

var (
	valuesBucket  = []byte("values")
	staleBucket   = []byte("stale")   // the keys that have not been written since a resync began
	appliedBucket = []byte("applied") // the identities of the applied writes
	metaBucket    = []byte("meta")
	epochKey      = []byte("epoch")
)

var errStaleEpoch = errors.New("the sender's epoch is stale")

// A Region is a durable copy of the keys.
type Region struct{ db *bolt.DB }

// Open opens the database at path, or creates it.
func Open(path string) (*Region, error) {
	db, err := bolt.Open(path, 0o600, &bolt.Options{Timeout: time.Second})
	if err != nil {
		return nil, fmt.Errorf("open and lock %s: %w", path, err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range [][]byte{valuesBucket, staleBucket, appliedBucket, metaBucket} {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		db.Close()
		return nil, err
	}
	return &Region{db}, nil
}

// Close closes the database.
func (r *Region) Close() error { return r.db.Close() }

// Values returns all keys with their values.
func (r *Region) Values() (map[string]string, error) {
	values := map[string]string{}
	err := r.db.View(func(tx *bolt.Tx) error {
		return tx.Bucket(valuesBucket).ForEach(func(key, value []byte) error {
			values[string(key)] = string(value)
			return nil
		})
	})
	return values, err
}

// Epoch returns the highest epoch of any batch, which the restore of a backup needs.
func (r *Region) Epoch() (epoch uint64, err error) {
	err = r.db.View(func(tx *bolt.Tx) error {
		epoch = decodeNumber(tx.Bucket(metaBucket).Get(epochKey))
		return nil
	})
	return epoch, err
}

// apply stores the writes and their identities in one transaction, so each write takes effect exactly once.
func (r *Region) apply(batch []write, epoch uint64) error {
	return r.db.Update(func(tx *bolt.Tx) error {
		// A restore raises the epoch. A batch from before it must not overwrite what was sent after it.
		meta := tx.Bucket(metaBucket)
		if highest := decodeNumber(meta.Get(epochKey)); epoch < highest {
			return fmt.Errorf("%w: it is %d, and this region has seen %d", errStaleEpoch, epoch, highest)
		}
		if err := meta.Put(epochKey, encodeNumber(epoch)); err != nil {
			return err
		}
		for _, w := range batch {
			isNew, err := record(tx.Bucket(appliedBucket), w.identity)
			if err == nil && isNew {
				err = applyWrite(tx, w)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func applyWrite(tx *bolt.Tx, w write) error {
	values := tx.Bucket(valuesBucket)
	stale := tx.Bucket(staleBucket)
	switch w.Key {
	case ResyncBeginKey:
		return values.ForEach(func(key, _ []byte) error { return stale.Put(key, []byte{}) })
	case ResyncEndKey:
		if err := stale.ForEach(func(key, _ []byte) error { return values.Delete(key) }); err != nil {
			return err
		}
		if err := tx.DeleteBucket(staleBucket); err != nil {
			return err
		}
		_, err := tx.CreateBucket(staleBucket)
		return err
	}
	key := []byte(w.Key)
	if err := stale.Delete(key); err != nil {
		return err
	}
	if w.Kind == "delete" {
		return values.Delete(key)
	}
	return values.Put(key, w.Value)
}

func encodeNumber(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }

func decodeNumber(data []byte) uint64 {
	if data == nil {
		return 0
	}
	return binary.BigEndian.Uint64(data)
}
