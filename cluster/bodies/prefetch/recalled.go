package prefetch

import (
	"bytes"
	"errors"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// findRecalled returns the ranges of the local chunks before end that are remote in the applied state. The leader has
// recalled them from the object store in a later entry.
func findRecalled(r kv.Reader, end []byte) (keys Keys, err error) {
	bodies := body.Reader{R: r}
	if store, err := bodies.ObjectStore(); err != nil || store.Mode == body.StoreOff {
		return nil, err
	}
	from, _ := body.ChunkKeyRange()
	adjacent := false // the previous local chunk is in the last range
	for key := range scanKeys(r, from, end, &err) {
		id, n, _ := body.ParseChunkKey(key)
		remote, err := bodies.RemoteChunk(body.ChunkID{Body: id, N: n})
		if err != nil {
			return nil, err
		}
		if remote != nil && !adjacent {
			keys = append(keys, kv.Range{From: bytes.Clone(key)})
		}
		if adjacent = remote != nil; adjacent {
			keys[len(keys)-1].To = body.ChunkKey(id, n+1)
		}
	}
	return keys, err
}

// scanKeys yields the keys in a range. It does not read the large values of a state store.
func scanKeys(r kv.Reader, from, to []byte, err *error) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		state, ok := r.(*kv.Snapshot)
		if db, isStore := r.(*kv.Store); isStore {
			state, ok = db.Snapshot(), true
			defer func() { *err = errors.Join(*err, state.Close()) }()
		}
		if ok {
			state.ScanSizes(from, to, 0, err)(func(key []byte, _ kv.SizedValue) bool { return yield(key) })
		} else {
			r.Scan(from, to, err)(func(key, _ []byte) bool { return yield(key) })
		}
	}
}
