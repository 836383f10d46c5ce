package repository

import (
	"context"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/spool/body"
)

// A pass handles one chunk at a time, in key order. A request to the object store for each would be too slow, so at
// the first remote chunk that it needs, it plans the following chunks too and reads the remote ones together.

// plannedChunk is the decision about one chunk of a pass.
type plannedChunk struct {
	ref   dump.ChunkRef
	match match
	reuse bool // the backup refers to match

	fetched bool   // readAhead has read the chunk
	data    []byte // nil if it is unreadable
}

// rewind starts a pass over the chunks.
func (c *creation) rewind(ctx context.Context) {
	c.bases.rewind(ctx)
	c.ahead = nil
}

// plan returns the decision about the next chunk of the pass.
func (c *creation) plan(ref dump.ChunkRef, rewrite *rewritePlan) (plannedChunk, error) {
	for len(c.ahead) > 0 && compareChunks(c.ahead[0].ref, ref) <= 0 {
		p := c.ahead[0]
		c.ahead[0], c.ahead = plannedChunk{}, c.ahead[1:] // frees the data
		if compareChunks(p.ref, ref) == 0 {
			return p, nil
		}
	}
	m, err := c.bases.find(ref)
	return plannedChunk{ref: ref, match: m, reuse: err == nil && m.intact && m.conflict == nil && !rewrite.take(m.entry)}, err
}

// storeChunk returns the location of a chunk, which it adds to the open pack unless a base has it. The entry has no
// pack if the chunk is unreadable.
func (c *creation) storeChunk(ctx context.Context, s dump.Source, chunk dump.Chunk, rewrite *rewritePlan) (e entry, added bool, err error) {
	if err := c.pacer.step(ctx); err != nil {
		return e, false, err
	}
	ref := chunk.ChunkRef
	p, err := c.plan(ref, rewrite)
	m := p.match
	if err != nil || p.reuse {
		return m.entry, false, err
	}
	data := p.data
	switch {
	case p.fetched:
	case chunk.Remote != nil:
		data, err = c.readAhead(ctx, s, p, *chunk.Remote, rewrite)
	default:
		if data, err = s.ReadChunk(ref); data == nil && err == nil {
			data, err = s.ReadUploaded(ctx, ref)
		}
	}
	switch {
	case err != nil:
		return e, false, err
	case data != nil && m.conflict != nil:
		return e, false, &forkError{m.conflict, ref.Body}
	case data == nil && m.pack != nil: // the chunk may be readable even if its pack is damaged
		data, err = c.repo.readChunk(ctx, m.entry, c.out.keys.pack)
		if err != nil && !isDamage(err) {
			return e, false, err
		}
	}
	if data == nil {
		return entry{ChunkRef: ref}, false, nil
	}
	e, err = c.out.add(ref, data)
	return e, true, err
}

// readAhead returns the data of a remote chunk. It also plans the following chunks, and reads the remote ones that the
// backup needs.
func (c *creation) readAhead(ctx context.Context, s dump.Source, first plannedChunk, at body.RemoteChunk, rewrite *rewritePlan) (data []byte, err error) {
	planned, remote, size := []plannedChunk{first}, []*body.RemoteChunk{&at}, first.ref.Len
	for chunk := range dump.AllChunks(s.Snapshot, body.ChunkKey(at.Body, at.N+1), &err) {
		if size >= objscan.BatchBytes || len(planned) == objscan.BatchChunks {
			break
		}
		p, err := c.plan(chunk.ChunkRef, rewrite)
		if err != nil {
			return nil, err
		}
		if planned, remote = append(planned, p), append(remote, chunk.Remote); !p.reuse && chunk.Remote != nil {
			size += chunk.Len
		}
	}
	if err == nil {
		err = c.fetchFromBases(ctx, planned, remote)
	}
	if err == nil {
		err = fetchRemote(ctx, s, planned, remote)
	}
	for _, p := range c.ahead { // the rest of an earlier plan; its data would exceed the limit
		p.fetched, p.data = false, nil
		planned = append(planned, p)
	}
	data, planned[0].data, c.ahead = planned[0].data, nil, planned[1:]
	return data, err
}

// fetchFromBases reads the remote chunks that are only being rewritten from the repository, and not from the object
// store. remote has the location of each planned chunk, or nil for a local one.
func (c *creation) fetchFromBases(ctx context.Context, planned []plannedChunk, remote []*body.RemoteChunk) error {
	entries := make([]entry, len(planned))
	for i, p := range planned {
		if remote[i] != nil && !p.reuse && !p.fetched && p.match.intact && p.match.conflict == nil {
			entries[i] = p.match.entry
		}
	}
	return (&Reader{repo: c.repo, key: c.out.keys.pack}).readChunks(ctx, entries, func(i int, data []byte, damage error) error {
		if damage == nil {
			planned[i].fetched, planned[i].data = true, data
		}
		return nil
	})
}

// fetchRemote reads the remote chunks that the plan still needs from the object store.
func fetchRemote(ctx context.Context, s dump.Source, planned []plannedChunk, remote []*body.RemoteChunk) error {
	var positions []int
	var chunks []body.RemoteChunk
	for i, p := range planned {
		if remote[i] != nil && !p.reuse && !p.fetched {
			positions, chunks = append(positions, i), append(chunks, *remote[i])
		}
	}
	results, err := s.ReadRemote(ctx, chunks)
	for j, result := range results {
		planned[positions[j]].fetched, planned[positions[j]].data = true, result.Data
	}
	return err
}
