package objimport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// packer fills and uploads one pack at a time.
type packer struct {
	Target
	ctx context.Context
	db  *kv.Store
	now mail.Time

	begin     body.BeginPack
	commit    body.CommitPack
	writer    *pack.Writer // nil if no pack is open
	dataBytes int
	summaries []body.Summary // of the bodies that have ended since the last flush

	written []string // the names of the objects
}

// apply applies commands in one transaction.
func (w *packer) apply(commands func(body.Writer) error) error {
	tx := w.db.Begin()
	// The numbers are lower than those that the log will assign, because each pack has a chunk of an earlier entry.
	number := func() mail.ID { return mail.ID(len(w.written)) }
	if err := commands(body.Writer{Tx: tx, Now: w.now, NewID: number}); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

// putLocal writes a chunk record.
func (w *packer) putLocal(id body.ChunkID, value []byte) error {
	return w.apply(func(b body.Writer) error { return b.Tx.Set(body.ChunkKey(id.Body, id.N), value) })
}

// add adds a chunk to the open pack, and uploads that if it is full.
func (w *packer) add(id body.ChunkID, data []byte) error {
	if movable, err := (body.Reader{R: w.db}).CanUpload(id); err != nil {
		return err
	} else if !movable {
		return w.putLocal(id, body.EncodeInline(data))
	}
	if w.writer == nil {
		w.begin, w.commit, w.dataBytes = body.BeginPack{ID: pack.NewID(w.Rand)}, body.CommitPack{}, 0
		if _, err := io.ReadFull(w.Rand, w.begin.Key[:]); err != nil {
			return err
		}
		key := pack.Key(w.begin.Key)
		w.writer = pack.NewWriter(w.begin.ID, &key)
	}
	at, err := w.writer.Add(id.Name(), data)
	if err != nil {
		return err
	}
	w.begin.Chunks = append(w.begin.Chunks, id)
	w.commit.Chunks = append(w.commit.Chunks, body.RemoteChunk{ChunkID: id, Offset: at.Offset, Size: at.Size, Len: uint32(len(data)), Checksum: body.Checksum(data)})
	if w.dataBytes += len(data); w.writer.Full() || w.dataBytes >= pack.MaxSize || len(w.begin.Chunks) == body.MaxPackChunks {
		return w.flush()
	}
	return nil
}

// flush uploads and records the open pack, if there is one, and then the summaries.
func (w *packer) flush() error {
	if w.writer != nil {
		if err := w.upload(); err != nil {
			return err
		}
		if err := w.apply(w.record); err != nil {
			return err
		}
	}
	summaries := body.PutSummaries{Summaries: w.summaries}
	w.writer, w.summaries = nil, nil
	return w.apply(summaries.Apply)
}

// upload writes the open pack, and reads it back.
func (w *packer) upload() error {
	name, data := objscan.ObjectName(body.Pack{ID: w.begin.ID}), w.writer.Finish()
	w.written, w.commit.Size = append(w.written, name), int64(len(data))
	if err := w.Store.Put(w.ctx, name, data); err != nil {
		return err
	}
	stored, err := objstore.ReadAll(w.ctx, w.Store, name, w.commit.Size)
	if err == nil && !bytes.Equal(stored, data) {
		err = fmt.Errorf("%s returns other data for %s than was written", w.Store, name)
	}
	return err
}

// record makes the chunks of the uploaded pack remote.
func (w *packer) record(b body.Writer) (err error) {
	if w.commit.Pack, err = w.begin.Apply(b); err != nil {
		return err
	}
	n, err := w.commit.Apply(b)
	if err == nil && n != int64(len(w.commit.Chunks)) {
		err = fmt.Errorf("only %d of the %d chunks of a pack were recorded", n, len(w.commit.Chunks))
	}
	return err
}
