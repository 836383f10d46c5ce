package body

import (
	"errors"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Remote reads chunks from the object store.
type Remote interface {
	// Chunk returns the data of c, checked against its length and checksum. The caller must not modify it. The call
	// may block, but only for a limited time.
	Chunk(c RemoteChunk) ([]byte, error)

	// Prefetch announces that the bodies will probably be read soon, in this order. It does not block, and ignores
	// local chunks.
	Prefetch(bodies []ID)
}

// RemoteError is the cause of every failure to read a remote chunk, including a missing or corrupt object. It is
// wrapped in an error of kind mail.Unavailable, because the mail still exists and the read must be retried.
type RemoteError struct {
	Chunk RemoteChunk
	Err   error
}

// Error implements error.
func (e *RemoteError) Error() string {
	return "cannot read the message from the object store: " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *RemoteError) Unwrap() error { return e.Err }

// IsRemoteError reports whether err is a failure to read from the object store.
func IsRemoteError(err error) bool {
	_, ok := errors.AsType[*RemoteError](err)
	return ok
}

// ErrNoRemote is the cause of a RemoteError if Reader.Remote is nil.
var ErrNoRemote = errors.New("the store is not accessible here")

// ErrObjectDamaged is wrapped by a RemoteError if the store works, but the chunk's object is missing or corrupt.
var ErrObjectDamaged = errors.New("the object is missing or corrupt")

// maxRelocations limits how often one read follows a chunk that has moved.
const maxRelocations = 4

// readChunk returns chunk n of a body, or nil if it does not exist. The caller must not modify the result.
//
// A command may upload, recall or rewrite the chunk between two lookups. An error or a missing chunk therefore counts
// only if the next pass finds the same location.
func (r Reader) readChunk(id ID, n int) ([]byte, error) {
	var tried RemoteChunk
	var failure error
	for pass := 0; ; pass++ {
		if chunk, err := r.readLocalChunk(id, n); chunk != nil || err != nil {
			return chunk, err
		}
		c, err := r.RemoteChunk(ChunkID{id, n})
		switch {
		case err != nil:
			return nil, err
		case c == nil && pass > 0 && failure == nil:
			return nil, nil
		case c == nil:
			failure = nil
			continue
		case failure != nil && (*c == tried || pass >= maxRelocations):
			return nil, &mail.Error{Kind: mail.Unavailable, Err: &RemoteError{tried, failure}}
		}
		if tried, failure = *c, ErrNoRemote; r.Remote == nil {
			continue
		}
		var chunk []byte
		if chunk, failure = r.Remote.Chunk(*c); failure == nil {
			if chunk == nil { // an empty chunk is not a missing one
				chunk = []byte{}
			}
			return chunk, nil
		}
	}
}

// Chunk returns a local or remote chunk, or nil if it does not exist. The caller must not modify the result.
func (r Reader) Chunk(c ChunkID) ([]byte, error) { return r.readChunk(c.Body, c.N) }

// LocalChunk is like Chunk, but returns nil for a remote chunk.
func (r Reader) LocalChunk(c ChunkID) ([]byte, error) { return r.readLocalChunk(c.Body, c.N) }

// LocalChunkInfo describes a local chunk.
type LocalChunkInfo struct {
	ChunkID
	Len    int  // 0 if the record is undecodable
	Chunks int  // of the whole body
	Staged bool // the body is incomplete
}

// LocalChunks yields the local chunks from a chunk on, by body and number. It skips bodies whose reference count is
// undecodable. A read error ends the sequence and is stored in *err.
func (r Reader) LocalChunks(from ChunkID, err *error) iter.Seq[LocalChunkInfo] {
	return r.scanLocal(kv.Range{From: chunkKey(from.Body, from.N), To: kv.Prefix(chunkPrefix).To}, err)
}

// LocalChunksOf is like LocalChunks for one body.
func (r Reader) LocalChunksOf(id ID, err *error) iter.Seq[LocalChunkInfo] {
	return r.scanLocal(Keys(id), err)
}

func (r Reader) scanLocal(keys kv.Range, err *error) iter.Seq[LocalChunkInfo] {
	return func(yield func(LocalChunkInfo) bool) {
		var last ID
		var count refCount
		var countErr error
		for k, v := range r.R.Scan(keys.From, keys.To, err) {
			id, n, ok := parseChunkKey(k)
			if ok && id != last {
				count, countErr = readRefCount(r.R, id)
				last = id
			}
			if countErr != nil && !mail.IsUndecodable(countErr) {
				*err = countErr
				return
			}
			if !ok || countErr != nil {
				continue
			}
			data, pos, _, _ := decodeChunk(v)
			if !yield(LocalChunkInfo{ChunkID{id, n}, len(data) + int(pos.Len), count.Chunks, count.StagedUntil != 0}) {
				return
			}
		}
	}
}

// Prefetch passes bodies to Remote.Prefetch, if r has a Remote.
func (r Reader) Prefetch(bodies []ID) {
	if r.Remote != nil && len(bodies) > 0 {
		r.Remote.Prefetch(bodies)
	}
}

// IsRemote reports whether a body has a remote chunk.
func (r Reader) IsRemote(id ID) bool {
	var err error // a read of the body reports it
	for range r.RemoteChunksOf(id, &err) {
		return true
	}
	return false
}

// PreloadBytes is the usual limit for Preload. It bounds the delay before a client gets the first byte, and is small
// enough for the data to stay cached until it is sent.
const PreloadBytes = 4 << 20

// Preload reads a body's remote chunks until it has read limit bytes, which leaves them in the cache of r.Remote. It
// lets a caller detect a failure of the object store before it starts to send the body.
func (r Reader) Preload(id ID, limit int64) (err error) {
	var numbers []int
	for c := range r.RemoteChunksOf(id, &err) {
		numbers = append(numbers, c.N)
		if limit -= int64(c.Len); limit <= 0 {
			break
		}
	}
	for i := 0; i < len(numbers) && err == nil; i++ {
		_, err = r.readChunk(id, numbers[i])
	}
	return err
}

// ObjectStore returns the record of the cluster's object store.
func (r Reader) ObjectStore() (ObjectStore, error) {
	return objectStores.GetOrZero(r.R, []byte(objectStoreKey))
}

// RemoteTotals returns the totals of all packs.
func (r Reader) RemoteTotals() (RemoteTotals, error) {
	return remoteTotals.GetOrZero(r.R, []byte(remoteTotalsKey))
}

// Pack returns the record of a pack, or nil if there is none.
func (r Reader) Pack(p PackNumber) (*Pack, error) { return packs.Get(r.R, packKey(p)) }

// Packs yields the packs after a number, oldest first. It reports errors as kv.ScanFunc does.
func (r Reader) Packs(after PackNumber, err *error) iter.Seq[Pack] {
	return packs.Scan(r.R, kv.Range{From: packKey(after + 1), To: kv.Prefix(packPrefix).To}, err)
}

// RemoteChunk returns the location of a chunk, or nil if it is not remote.
func (r Reader) RemoteChunk(c ChunkID) (*RemoteChunk, error) {
	v, err := r.R.Get(remoteKey(c))
	if err != nil {
		return nil, err
	}
	return decodeRemoteChunk(c, v)
}

// RemoteChunks yields the remote chunks from a chunk on, by body and number. It reports errors as
// kv.ScanFunc does.
func (r Reader) RemoteChunks(from ChunkID, err *error) iter.Seq[RemoteChunk] {
	return r.scanRemote(remoteKey(from), kv.Prefix(remoteChunkPrefix).To, err)
}

// RemoteChunksOf is like RemoteChunks for one body.
func (r Reader) RemoteChunksOf(id ID, err *error) iter.Seq[RemoteChunk] {
	return r.scanRemote(remoteKey(ChunkID{Body: id}), remoteKey(ChunkID{Body: id + 1}), err)
}

func (r Reader) scanRemote(from, to []byte, err *error) iter.Seq[RemoteChunk] {
	return kv.ScanFunc(r.R, kv.Range{From: from, To: to}, err, func(key, value []byte) (*RemoteChunk, error) {
		id, ok := ParseChunkName(key[len(remoteChunkPrefix):])
		if !ok {
			return nil, remoteDecodeError(key, errors.New("its key is malformed"))
		}
		return decodeRemoteChunk(id, value)
	})
}

// PackChunks yields the remote chunks of a pack from an offset on, in order. It reports errors as
// kv.ScanFunc does.
func (r Reader) PackChunks(p PackNumber, offset uint32, err *error) iter.Seq[RemoteChunk] {
	keys := kv.Range{From: packIndexKey(p, offset), To: packIndexKey(p+1, 0)}
	return kv.ScanFunc(r.R, keys, err, func(key, value []byte) (*RemoteChunk, error) {
		indexed, ok := decodeIndex(key, value)
		if !ok {
			return nil, remoteDecodeError(key, fmt.Errorf("it has %d bytes", len(value)))
		}
		c, err := r.RemoteChunk(indexed.ChunkID)
		if c == nil || c.Pack != p { // it has moved since the scan began
			return nil, err
		}
		return c, nil
	})
}

// Summary returns what PutSummaries has stored for a body, or nil if there is nothing.
func (r Reader) Summary(id ID) ([]byte, error) { return r.R.Get(summaryKey(id)) }
