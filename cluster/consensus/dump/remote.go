package dump

import (
	"bytes"
	"cmp"
	"context"
	"iter"

	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// A backup is self-contained: it has remote chunks as ordinary chunk records, and none of the records of the object
// store, which include the keys of the packs.

// Chunk is a local or remote chunk of a state.
type Chunk struct {
	ChunkRef
	Remote *body.RemoteChunk // nil for a local chunk
}

// ID returns the chunk's body and number.
func (r ChunkRef) ID() body.ChunkID { return body.ChunkID{Body: r.Body, N: r.N} }

// RefOfRemote returns the reference to a remote chunk.
func RefOfRemote(c body.RemoteChunk) ChunkRef {
	return ChunkRef{Body: c.Body, N: c.N, Len: int(c.Len), Checksum: c.Checksum, HasChecksum: true}
}

// AllChunks is like Chunks, but includes the remote chunks.
func AllChunks(state *kv.Snapshot, from []byte, err *error) iter.Seq[Chunk] {
	return func(yield func(Chunk) bool) {
		var first body.ChunkID
		first.Body, first.N, _ = body.ParseChunkKey(from)
		next, stop := iter.Pull(body.Reader{R: state}.RemoteChunks(first, err))
		defer stop()
		remote, more := next()
		yieldRemote := func() bool {
			c := remote
			remote, more = next()
			return *err == nil && yield(Chunk{RefOfRemote(c), &c})
		}
		for ref := range Chunks(state, from, err) {
			order := 1
			for more && order != 0 {
				if order = cmp.Or(cmp.Compare(remote.Body, ref.Body), cmp.Compare(remote.N, ref.N)); order > 0 {
					break
				}
				if !yieldRemote() {
					return
				}
			}
			if *err != nil || order != 0 && !yield(Chunk{ChunkRef: ref}) { // a remote record overrides a leftover local one
				return
			}
		}
		for more && yieldRemote() {
		}
	}
}

// ReadRemote returns the data of remote chunks of src.Snapshot; see objscan.Reader.Read. It requires src.Objects.
func (src Source) ReadRemote(ctx context.Context, chunks []body.RemoteChunk) ([]objscan.Result, error) {
	return src.Objects.Read(ctx, src.Snapshot, chunks)
}

// ReadUploaded returns the data of a chunk that is local and unreadable in src.Snapshot, if it has been uploaded since.
// Otherwise it returns nil. Such a chunk was typically in a part of the log that has been truncated.
func (src Source) ReadUploaded(ctx context.Context, ref ChunkRef) ([]byte, error) {
	if src.Objects == nil {
		return nil, nil
	}
	c, err := src.Objects.Live.RemoteChunk(ref.ID())
	if c == nil {
		return nil, err
	}
	results, err := src.Objects.Read(ctx, src.Live, []body.RemoteChunk{*c})
	if err != nil || !ref.Matches(results[0].Data) {
		return nil, err
	}
	return results[0].Data, nil
}

// Exists reports whether the current state has a chunk, or may have it.
func (src Source) Exists(ref ChunkRef) bool {
	data, err := body.Reader{R: src.Live}.Chunk(ref.ID()) // fails for a chunk in the log or in the object store
	return data != nil || err != nil
}

// inlinesRemote reports whether the stream has a chunk record for each remote chunk.
func (s *Stream) inlinesRemote() bool {
	from, _ := body.ChunkKeyRange()
	return s.src.Objects != nil && s.includes(from)
}

// measureRemote returns by how many bytes the remote chunks lengthen the stream. If there are any, it checks the access
// to the store, so that a backup fails before its first byte.
func (s *Stream) measureRemote() (size int64, err error) {
	for c := range (body.Reader{R: s.src.Snapshot}).RemoteChunks(body.ChunkID{}, &err) {
		size += recordBytes(len(body.ChunkKey(c.Body, c.N)), 1+int(c.Len))
	}
	if err == nil && size > 0 {
		err = s.src.Objects.CheckLocation(s.ctx)
	}
	return size, err
}

// isShadowed reports whether key is that of a local chunk that is also remote. The stream has only the remote one.
func (s *Stream) isShadowed(key []byte) bool {
	id, n, ok := body.ParseChunkKey(key)
	if !ok {
		return false
	}
	c, _ := body.Reader{R: s.src.Snapshot}.RemoteChunk(body.ChunkID{Body: id, N: n}) // measureRemote has read all such records
	return c != nil
}

// withRemote merges the remote chunks into the records of the state.
func (s *Stream) withRemote(records iter.Seq[record], err *error) iter.Seq[record] {
	return func(yield func(record) bool) {
		next, stop := iter.Pull(s.remoteRecords(err))
		defer stop()
		remote, more := next()
		for r := range records {
			shadowed := false
			for ; more && bytes.Compare(remote.key, r.key) <= 0; remote, more = next() {
				if shadowed = bytes.Equal(remote.key, r.key); !yield(remote) {
					return
				}
			}
			if *err != nil || !shadowed && !yield(r) {
				return
			}
		}
		for ; more && *err == nil && yield(remote); remote, more = next() {
		}
	}
}

// remoteRecords yields a chunk record for each remote chunk, which it reads in batches.
func (s *Stream) remoteRecords(err *error) iter.Seq[record] {
	return func(yield func(record) bool) {
		var batch []body.RemoteChunk
		size := 0
		flush := func() bool {
			results, readErr := s.src.ReadRemote(s.ctx, batch)
			if readErr != nil {
				*err = readErr
				return false
			}
			for i, c := range batch {
				if !yield(remoteRecord(c, results[i].Data)) {
					return false
				}
			}
			batch, size = batch[:0], 0
			return true
		}
		for c := range (body.Reader{R: s.src.Snapshot}).RemoteChunks(body.ChunkID{}, err) {
			if batch, size = append(batch, c), size+int(c.Len); (size >= objscan.BatchBytes || len(batch) == objscan.BatchChunks) && !flush() {
				return
			}
		}
		if *err == nil {
			flush()
		}
	}
}

// remoteRecord returns the record of a remote chunk, whose data is nil if it is lost.
func remoteRecord(c body.RemoteChunk, data []byte) record {
	r := record{key: body.ChunkKey(c.Body, c.N), lost: data == nil}
	if r.lost {
		r.value = make([]byte, 1+c.Len) // the announced length; a truncated position is unreadable too
		copy(r.value, body.EncodeLost(c.Body, int(c.Len), c.Checksum))
	} else {
		r.value = body.EncodeInline(data)
	}
	return r
}
