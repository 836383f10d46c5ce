package body

import (
	"fmt"
	"io"

	"bsmtpd/internal/kv"
)

// Reader reads bodies from the state store, the Raft log and the object store.
type Reader struct {
	R      kv.Reader
	Log    Log    // may be nil if all chunks are inline, or no body is read
	Remote Remote // if nil, reading a remote chunk fails with a RemoteError
}

// chunkReader reads a body chunk by chunk.
type chunkReader struct {
	r      Reader
	id     ID
	n, end int
	buf    []byte
}

// Open opens a body for reading. A missing chunk causes a read error of kind mail.Broken.
func (r Reader) Open(id ID) (io.ReadCloser, error) {
	c, err := readRefCount(r.R, id)
	if err != nil {
		return nil, err
	}
	return &chunkReader{r: r, id: id, end: c.Chunks}, nil
}

// ReadSmall returns a whole body of the given size with a single lookup, if the body has one chunk. Otherwise it
// returns nil, and the caller must use Open. The caller must not modify the result.
func (r Reader) ReadSmall(id ID, size int64) ([]byte, error) {
	if size > ChunkBytes {
		return nil, nil
	}
	v, err := r.readChunk(id, 0)
	if err != nil || int64(len(v)) != size {
		return nil, err
	}
	return v, nil
}

func (cr *chunkReader) Read(p []byte) (int, error) {
	for len(cr.buf) == 0 {
		if cr.n == cr.end {
			return 0, io.EOF
		}
		v, err := cr.r.readChunk(cr.id, cr.n)
		if err != nil {
			return 0, err
		}
		if v == nil {
			return 0, corruptError(fmt.Sprintf("body %s", cr.id), fmt.Errorf("chunk %d of %d is missing", cr.n, cr.end))
		}
		cr.buf = v
		cr.n++
	}
	n := copy(p, cr.buf)
	cr.buf = cr.buf[n:]
	return n, nil
}

// WriteTo implements io.WriterTo. It writes each chunk to w without copying it.
func (cr *chunkReader) WriteTo(w io.Writer) (int64, error) {
	var total int64
	for {
		if len(cr.buf) > 0 {
			n, err := w.Write(cr.buf)
			total += int64(n)
			cr.buf = cr.buf[n:]
			if err != nil {
				return total, err
			}
		}
		switch n, err := cr.Read(nil); {
		case err == io.EOF:
			return total, nil
		case err != nil:
			return total, err
		case n == 0 && len(cr.buf) == 0:
			return total, nil
		}
	}
}

// Close implements io.Closer; a body holds nothing open.
func (cr *chunkReader) Close() error { return nil }
