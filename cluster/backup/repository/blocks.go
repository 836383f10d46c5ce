package repository

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// The state and the index of a backup are byte streams. A stream is cut into blocks, which are stored as the chunks
// of packs. It is thus compressed, encrypted and checksummed like the bodies.
const (
	blockBytes = 512 << 10
	partBytes  = 4 << 20 // stored size at which a stream's pack is complete
)

// blockWriter stores a byte stream.
type blockWriter struct {
	ctx   context.Context
	out   *uploader
	dir   string
	block []byte
	id    pack.ID
	pack  *pack.Writer // nil between parts
	parts []part
}

// Write implements io.Writer.
func (w *blockWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := min(len(rest), blockBytes-len(w.block))
		w.block, rest = append(w.block, rest[:n]...), rest[n:]
		if len(w.block) == blockBytes {
			if err := w.endBlock(partBytes); err != nil {
				return 0, err
			}
		}
	}
	return len(p), nil
}

// flush stores all that has been written. Writing may continue afterward.
func (w *blockWriter) flush() error { return w.endBlock(0) }

// endBlock adds the current block to the current part, and stores the part if it has at least minBytes.
func (w *blockWriter) endBlock(minBytes int) error {
	if len(w.block) > 0 {
		if w.pack == nil {
			w.id = w.out.newID()
			w.pack = pack.NewWriter(w.id, w.out.keys.pack)
		}
		if _, err := w.pack.Add(blockName(w.pack.Count()), w.block); err != nil {
			return err
		}
		w.block = w.block[:0]
	}
	if w.pack == nil || w.pack.Len() < minBytes && !w.pack.Full() {
		return nil
	}
	data := w.pack.Finish()
	w.pack, w.parts = nil, append(w.parts, part{packID{w.id}, int64(len(data))})
	return w.out.put(w.ctx, packObject(w.dir, w.id), data)
}

// blockName returns the chunk name of the nth block in a part.
func blockName(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

// blockReader reads a byte stream. It returns only data whose checksum, or authentication tag, is valid.
type blockReader struct {
	ctx   context.Context
	repo  *Repository
	key   *pack.Key
	dir   string
	parts []part // not yet loaded

	current loadedPack
	next    int // index into current.entries
	block   []byte
	err     error
}

// Read implements io.Reader. Damage is an error of kind mail.Broken.
func (r *blockReader) Read(p []byte) (int, error) {
	for len(r.block) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.err = r.advance()
	}
	n := copy(p, r.block)
	r.block = r.block[n:]
	return n, nil
}

// advance loads the next block or the next part.
func (r *blockReader) advance() (err error) {
	switch {
	case r.next < len(r.current.entries):
		r.block, err = r.current.Read(r.ctx, blockName(r.next), r.current.entries[r.next].Location)
		r.next++
	case len(r.parts) == 0:
		return io.EOF
	default:
		r.current, err = r.repo.loadPack(r.ctx, r.dir, r.parts[0], r.key)
		r.parts, r.next = r.parts[1:], 0
	}
	if isDamage(err) {
		return mail.Failf(mail.Broken, "object %s is %s", r.current.name, describeDamage(err))
	}
	return err
}

// loadedPack is a pack in memory.
type loadedPack struct {
	*pack.Reader
	name    string
	entries []pack.Entry
}

// loadPack reads a whole pack with one request, and checks its checksum and table of contents.
func (r *Repository) loadPack(ctx context.Context, dir string, p part, key *pack.Key) (loadedPack, error) {
	loaded := loadedPack{name: packObject(dir, p.Pack.ID)}
	data, err := r.readPack(ctx, dir, p)
	if err != nil {
		return loaded, err
	}
	loaded.Reader = pack.NewReader(loadedObject{r.store, data}, loaded.name, p.Pack.ID, key)
	loaded.entries, err = loaded.Contents(ctx, p.Size)
	return loaded, err
}

// readPack reads a whole pack and checks its checksum, which needs no key.
func (r *Repository) readPack(ctx context.Context, dir string, p part) ([]byte, error) {
	if p.Size < 0 || p.Size > pack.MaxSize {
		return nil, mail.Failf(mail.Broken, "the manifest gives it a size of %d bytes", p.Size)
	}
	in, err := r.store.Get(ctx, packObject(dir, p.Pack.ID), 0, p.Size+1)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	buf := bytes.NewBuffer(make([]byte, 0, p.Size+1+bytes.MinRead))
	if _, err := buf.ReadFrom(in); err != nil {
		return nil, err
	}
	if int64(buf.Len()) != p.Size {
		return nil, mail.Failf(mail.Broken, "its size is not %d bytes", p.Size)
	}
	return buf.Bytes(), pack.Verify(bytes.NewReader(buf.Bytes()), p.Pack.ID, p.Size)
}

// loadedObject answers the reads of one object from memory.
type loadedObject struct {
	objstore.Store
	data []byte
}

// Get implements objstore.Store.
func (o loadedObject) Get(_ context.Context, _ string, offset, length int64) (io.ReadCloser, error) {
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(o.data), offset, length)), nil
}

// describeDamage completes the sentence "the object is".
func describeDamage(err error) string {
	if errors.Is(err, objstore.ErrNotFound) {
		return "missing"
	}
	if e, ok := errors.AsType[*pack.CorruptError](err); ok {
		return "damaged (" + e.Location + e.Detail + ")"
	}
	return "damaged (" + err.Error() + ")"
}
