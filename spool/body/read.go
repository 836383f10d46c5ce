package body

import (
	"fmt"
	"io"

	"bsmtpd/internal/kv"
)

// Reader reads bodies.
type Reader struct {
	R   kv.Reader
	Log Log // nil: rows hold all chunks, or nobody asks for a text
}

// reading reads a body chunk by chunk.
type reading struct {
	r      Reader
	id     ID
	n, end int
	rest   []byte
}

// Open opens a body. A chunk that is missing is an error of Kind Broken.
func (r Reader) Open(id ID) (io.ReadCloser, error) {
	c, err := readCount(r.R, id)
	if err != nil {
		return nil, err
	}
	return &reading{r: r, id: id, end: c.Chunks}, nil
}

// Small gives a body of size bytes whole if it is in one chunk, with a single look
// at the disk; otherwise nil, and Open is to be asked. The bytes are not to be changed.
func (r Reader) Small(id ID, size int64) ([]byte, error) {
	if size > ChunkBytes {
		return nil, nil
	}
	v, err := r.chunk(id, 0)
	if err != nil || int64(len(v)) != size {
		return nil, err
	}
	return v, nil
}

func (b *reading) Read(p []byte) (int, error) {
	for len(b.rest) == 0 {
		if b.n == b.end {
			return 0, io.EOF
		}
		v, err := b.r.chunk(b.id, b.n)
		if err != nil {
			return 0, err
		}
		if v == nil {
			return 0, broken(fmt.Sprintf("body %s", b.id), fmt.Errorf("chunk %d of %d is missing", b.n, b.end))
		}
		b.rest = v
		b.n++
	}
	n := copy(p, b.rest)
	b.rest = b.rest[n:]
	return n, nil
}

// WriteTo gives each chunk to w whole, without a copy.
func (b *reading) WriteTo(w io.Writer) (int64, error) {
	var total int64
	for {
		if len(b.rest) > 0 {
			n, err := w.Write(b.rest)
			total += int64(n)
			b.rest = b.rest[n:]
			if err != nil {
				return total, err
			}
		}
		switch n, err := b.Read(nil); {
		case err == io.EOF:
			return total, nil
		case err != nil:
			return total, err
		case n == 0 && len(b.rest) == 0:
			return total, nil
		}
	}
}

// Close implements io.Closer; a body holds nothing open.
func (b *reading) Close() error { return nil }
