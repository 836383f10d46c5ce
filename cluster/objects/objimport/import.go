// Package objimport writes the bodies of a backup straight to a new object store during a full restore, so that a
// backup can be larger than the node's disk. [Target.Importer] applies the pack commands to a state that no node has
// opened yet.
package objimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"time"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// cleanupTimeout limits how long a failed import deletes what it has written.
const cleanupTimeout = time.Minute

// Target is an empty location in an object store.
type Target struct {
	Store objstore.Store
	Rand  io.Reader // for the IDs and keys of the packs

	// Claim marks the location as the cluster's, and returns its record. It fails if the location is not empty.
	Claim func(ctx context.Context, cluster string) (body.ObjectStore, error)

	// Release undoes Claim.
	Release func(ctx context.Context) error

	// Summarize returns the summary of a body for body.PutSummaries, or nil if it has none.
	Summarize func(body io.Reader, quarantined bool) ([]byte, error)
}

// Importer returns t as the Bodies option of a restore.
func (t Target) Importer(ctx context.Context) datadir.BodyImporter {
	return func(db *kv.Store, cluster string, now mail.Time, chunks datadir.ChunkSource) error {
		return t.importAll(ctx, db, cluster, now, chunks)
	}
}

// objectStoreProtocol is the protocol version that introduced object storage.
const objectStoreProtocol = 21

// importAll stores the chunks in t, and enables the store in db. The state must have all other records. Chunks that are
// lost or belong to staged bodies stay local. After an error, it tries to leave the location empty.
func (t Target) importAll(ctx context.Context, db *kv.Store, cluster string, now mail.Time, chunks datadir.ChunkSource) error {
	protocol, err := machine.ActiveProtocol(db)
	if err != nil {
		return err
	}
	if protocol < objectStoreProtocol { // an older build must refuse the new state
		return mail.Fail(mail.Conflict, "this backup is from a release without object storage; restore it to the disk, and then enable the store")
	}
	quarantined, err := findQuarantined(db)
	if err != nil {
		return err
	}
	record, err := t.Claim(ctx, cluster)
	if err != nil {
		return err
	}
	w := &packer{Target: t, ctx: ctx, db: db, now: now}
	if err = w.apply(body.SetObjectStore{New: record}.Apply); err == nil {
		err = w.addAll(chunks, quarantined)
	}
	if err != nil {
		return errors.Join(err, t.cleanUp(ctx, w.written))
	}
	return nil
}

// findQuarantined returns the bodies of the quarantined messages.
func findQuarantined(state kv.Reader) (map[body.ID]bool, error) {
	found := map[body.ID]bool{}
	return found, lostmail.RecordsOf(state)(func(key, value []byte) error {
		if use, ok := spool.DecodeBodyUse(key, value); ok && use.Queue.IsQuarantine() {
			found[use.Body] = true
		}
		return nil
	})
}

// cleanUp deletes the objects of a failed import.
func (t Target) cleanUp(ctx context.Context, objects []string) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	for i := 0; err == nil && i < len(objects); i++ {
		err = t.Store.Delete(ctx, objects[i])
	}
	if err == nil {
		err = t.Release(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s holds objects of this restore; delete them, or use another prefix (%v)", t.Store, err)
	}
	return nil
}

// chunkRecord is a record of a datadir.ChunkSource.
type chunkRecord struct {
	id    body.ChunkID
	value []byte
}

// addAll packs all chunks. It passes each body to Summarize meanwhile, so that it needs to keep none in memory.
func (w *packer) addAll(chunks datadir.ChunkSource, quarantined map[body.ID]bool) error {
	var sourceErr error
	stopped := errors.New("the import has failed")
	next, stop := iter.Pull(func(yield func(chunkRecord) bool) {
		sourceErr = chunks(func(key, value []byte) error {
			if id, n, _ := body.ParseChunkKey(key); !yield(chunkRecord{body.ChunkID{Body: id, N: n}, value}) {
				return stopped
			}
			return nil
		})
	})
	defer stop()
	in := &bodyReader{packer: w, next: next}
	for in.head, in.more = next(); in.more; {
		in.body, in.lost = in.head.id.Body, false
		summary, err := w.Summarize(in, quarantined[in.body])
		if _, copyErr := io.Copy(io.Discard, in); copyErr != nil || err != nil {
			return cmp.Or(copyErr, err)
		}
		if len(summary) > 0 && !in.lost {
			w.summaries = append(w.summaries, body.Summary{Body: in.body, Data: summary})
		}
	}
	if sourceErr != nil {
		return sourceErr
	}
	return w.flush()
}

// bodyReader reads one body at a time, and adds each chunk that it passes to the packer.
type bodyReader struct {
	packer *packer
	next   func() (chunkRecord, bool)
	head   chunkRecord // the next chunk, if more is set
	more   bool

	body body.ID
	lost bool   // the body lacks a chunk
	data []byte // the unread part of the current chunk
	buf  []byte
	err  error
}

// Read implements io.Reader.
func (r *bodyReader) Read(p []byte) (int, error) {
	for len(r.data) == 0 && r.err == nil {
		if !r.more || r.head.id.Body != r.body {
			return 0, io.EOF
		}
		data, ok := body.DecodeInline(body.ChunkKey(r.body, r.head.id.N), r.head.value)
		if ok {
			r.buf = append(r.buf[:0], data...)
			r.data, r.err = r.buf, r.packer.add(r.head.id, data)
		} else {
			r.lost, r.err = true, r.packer.putLocal(r.head.id, r.head.value)
		}
		r.head, r.more = r.next()
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p, r.data)
	r.data = r.data[n:]
	return n, nil
}
