// Package prefetch tracks the body chunks that a follower stores before it has applied the log entries that create
// or recall them. A follower that needs a snapshot fetches the bodies first, and writes them to its state store as ordinary
// chunk records together with a [Marker]. Such a prefetched chunk is not part of the replicated state: [Find] and
// [Hide] let readers of the whole state skip it, and [Discard] deletes it. No command reads a chunk, so it cannot
// change a command's result.
package prefetch

import (
	"bytes"
	"fmt"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Marker is the node-local record which says that the state store may hold prefetched chunks. It is the position of
// the last entry in the newest state from which chunks were listed.
type Marker struct {
	Index uint64 `cbor:"1,keyasint"`
	Term  uint64 `cbor:"2,keyasint"` // term of the entry at Index
}

const markerKey = spool.LocalPrefix + "prefetch"

// Load reads the Marker, and reports whether there is one. An undecodable record yields the zero Marker, which
// belongs to no history.
func Load(r kv.Reader) (m Marker, found bool, err error) {
	v, err := r.Get([]byte(markerKey))
	if err != nil || v == nil {
		return Marker{}, false, err
	}
	if kv.Decode(v, &m) != nil {
		return Marker{}, true, nil
	}
	return m, true, nil
}

// Write stores the Marker, unless the stored one has a higher index. Call it in every transaction that writes
// prefetched chunks. Call Discard first if the stored Marker belongs to another history.
func (m Marker) Write(tx kv.Tx) error {
	old, _, err := Load(tx)
	if err != nil || old.Index > m.Index {
		return err
	}
	return tx.Set([]byte(markerKey), kv.Encode(m))
}

// IsUnconfirmedBy reports whether the term records of a state, which end at last, neither confirm nor exclude the
// Marker. An earlier entry of the Marker's own term confirms it, because a term has only one leader.
func (m Marker) IsUnconfirmedBy(last machine.Position) bool {
	return m.Index > last.Index && m.Term > last.Term
}

// Keys is the sorted list of the key ranges in which a state store may hold prefetched chunks, and holds nothing
// else.
type Keys []kv.Range

// Find returns the Keys of a state, which must not change during the call. They are empty if it has no Marker.
func Find(r kv.Reader) (Keys, error) {
	future, err := FindFuture(r)
	if len(future) == 0 {
		return nil, err
	}
	keys, err := findRecalled(r, future[len(future)-1].From)
	if err != nil {
		return nil, err
	}
	keys = append(keys, future...)
	slices.SortFunc(keys, func(a, b kv.Range) int { return bytes.Compare(a.From, b.From) })
	return keys, nil
}

// FindFuture is like Find, but leaves out the local copies of remote chunks.
func FindFuture(r kv.Reader) (Keys, error) {
	if _, found, err := Load(r); err != nil || !found {
		return nil, err
	}
	applied, err := machine.LoadApplied(r)
	if err != nil {
		return nil, err
	}
	return body.Reader{R: r}.FutureChunkKeys(applied)
}

// Contains reports whether key is that of a prefetched chunk.
func (k Keys) Contains(key []byte) bool {
	i, found := slices.BinarySearchFunc(k, key, func(r kv.Range, key []byte) int { return bytes.Compare(r.From, key) })
	return found || i > 0 && k[i-1].Contains(key)
}

// Discard durably deletes all prefetched chunks and the Marker, if there is one. There must be no concurrent writes.
func Discard(db *kv.Store) error {
	keys, err := Find(db)
	if err == nil && len(keys) > 0 {
		err = discard(db, keys)
	}
	if err != nil {
		return fmt.Errorf("discard the message bodies that were fetched for a snapshot: %w", err)
	}
	return nil
}

func discard(db *kv.Store, keys Keys) error {
	// The last range may hold all of the cluster's mail. The others are the ends of single bodies, and recalled chunks.
	if err := db.Drop(keys[len(keys)-1]); err != nil {
		return err
	}
	state := db.Snapshot()
	defer state.Close()
	tx := kv.Direct{Store: db} // there may be too many chunks for one transaction
	for _, r := range keys[:len(keys)-1] {
		var err error
		for key := range state.ScanSizes(r.From, r.To, 0, &err) {
			if err := tx.Delete(key); err != nil {
				return err
			}
		}
		if err != nil {
			return err
		}
	}
	if err := tx.Delete([]byte(markerKey)); err != nil {
		return err
	}
	return db.Flush()
}

// BeforeApply must be called before log entries are applied, with the position of the last one. It keeps the
// prefetched chunks only if that entry precedes the Marker in the same term. The entries up to the Marker then
// create exactly these chunks again. Entries of another term may belong to another history, in which nothing would
// ever delete them.
func BeforeApply(db *kv.Store, last machine.Position) error {
	m, found, err := Load(db)
	if err != nil || !found || last.Term == m.Term && last.Index < m.Index {
		return err
	}
	return Discard(db)
}
