package offload

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/spool/body"
)

const (
	packDir = "packs" // see pack.ID.Object

	packTimeout        = 15 * time.Minute // for one transfer of a pack, including its retries
	compareBufferBytes = 256 << 10
)

func objectName(id pack.ID) string { return id.Object() }

func newPackReader(store objstore.Store, p body.Pack) *pack.Reader {
	return pack.NewReader(store, objectName(p.ID), p.ID, (*pack.Key)(&p.Key))
}

// packer creates packs. It is safe for concurrent use.
type packer struct {
	*base
	active sync.Map // the pack.ID of each pack that is being written
}

// packBuilder collects the chunks of a new pack.
type packBuilder struct {
	writer *pack.Writer
	commit body.CommitPack
	packResult
}

// packResult describes a pack that was written. It is zero if there was nothing to write.
type packResult struct{ size, dataBytes int64 }

// add appends a chunk that was read from the pack source, or from the local disk if that is 0.
func (b *packBuilder) add(id body.ChunkID, source body.PackNumber, data []byte) error {
	at, err := b.writer.Add(id.Name(), data)
	if err != nil {
		return err
	}
	b.commit.Chunks = append(b.commit.Chunks, body.RemoteChunk{ChunkID: id, Pack: source,
		Offset: at.Offset, Size: at.Size, Len: uint32(len(data)), Checksum: body.Checksum(data)})
	b.dataBytes += int64(len(data))
	return nil
}

// write begins a pack that reserves the given local chunks, lets fill add chunks, uploads the object, reads it back,
// and commits the pack.
func (p *packer) write(ctx context.Context, store objstore.Store, reserve []body.ChunkID, fill func(context.Context, *packBuilder) error) (packResult, error) {
	begin := body.BeginPack{Chunks: reserve}
	p.fillRandom(begin.ID[:])
	p.fillRandom(begin.Key[:])
	p.active.Store(pack.ID(begin.ID), nil)
	defer p.active.Delete(pack.ID(begin.ID))
	number, err := command.Propose(ctx, p.cluster, begin)
	if err != nil {
		return packResult{}, err
	}
	b := &packBuilder{writer: pack.NewWriter(begin.ID, (*pack.Key)(&begin.Key)), commit: body.CommitPack{Pack: number}}
	if err = fill(ctx, b); err == nil && b.writer.Count() > 0 {
		object := b.writer.Finish()
		b.size, b.commit.Size = int64(len(object)), int64(len(object))
		if err = putVerified(ctx, store, objectName(begin.ID), object); err == nil {
			if _, err = command.Propose(ctx, p.cluster, b.commit); err == nil {
				return b.packResult, nil
			}
		}
	}
	// This has no effect if the commit has succeeded after all. If it fails, the collector aborts the pack.
	if abortErr := command.Do(ctx, p.cluster, body.AbortPack{Pack: number}); err == nil {
		err = abortErr
	}
	return packResult{}, err
}

// putVerified stores an object and checks that the store returns the same bytes.
func putVerified(ctx context.Context, store objstore.Store, name string, object []byte) error {
	return withTimeout(ctx, store, packTimeout, func(ctx context.Context) error {
		if err := store.Put(ctx, name, object); err != nil {
			return err
		}
		r, err := store.Get(ctx, name, 0, objstore.ToEnd)
		if err != nil {
			return err
		}
		defer r.Close()
		for buf := make([]byte, compareBufferBytes); ; {
			n, err := r.Read(buf)
			switch same := bytes.HasPrefix(object, buf[:n]); {
			case err != nil && err != io.EOF:
				return err
			case !same || err == io.EOF && n < len(object):
				return objstore.NewError(store, "write", name, nil, errors.New("the store returns other data than was written"))
			case err == io.EOF:
				return nil
			}
			object = object[n:]
		}
	})
}

// readPack passes the given chunks of a pack to fn, in order except after a failure. It returns how many are missing
// or corrupt, and records that in the pack.
func (b *base) readPack(ctx context.Context, store objstore.Store, p body.Pack, chunks []body.RemoteChunk, fn func(body.RemoteChunk, []byte) error) (unreadable int, err error) {
	var cause error
	for range 2 { // the damage may have happened on the way
		var entries []pack.Entry
		for _, c := range chunks {
			entries = append(entries, pack.Entry{Name: c.Name(), Offset: c.Offset, Size: c.Size})
		}
		var failed []body.RemoteChunk
		err := withTimeout(ctx, store, packTimeout, func(ctx context.Context) error {
			return newPackReader(store, p).ReadMany(ctx, entries, func(i int, data []byte, err error) error {
				if err == nil && !chunks[i].Matches(data) {
					err = fmt.Errorf("%s: chunk %d of body %s has the wrong checksum", objectName(p.ID), chunks[i].N, chunks[i].Body)
				}
				if err != nil {
					failed, cause = append(failed, chunks[i]), err
					return nil
				}
				return fn(chunks[i], data)
			})
		})
		if chunks = failed; err != nil || len(failed) == 0 {
			return 0, err
		}
	}
	if p.Damage != "" {
		return len(chunks), nil
	}
	b.log.Error("an object is missing or corrupt; run \"bsmtpd objects repair\"", "object", objectName(p.ID), "chunks", len(chunks), "error", cause)
	reason := objstore.Printable(cause.Error(), body.MaxDamageBytes)
	return len(chunks), command.Do(ctx, b.cluster, body.MarkPackDamaged{Pack: p.Number, Reason: reason})
}
