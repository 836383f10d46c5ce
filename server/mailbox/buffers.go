package mailbox

import (
	"bufio"
	"io"
	"sync"
)

// chunkBytes is a record of TLS.
const chunkBytes = 16 << 10

// Buffers are shared by a desk's sessions: most of them wait most of the time.
type Buffers struct{ writers, chunks sync.Pool }

// Buffers are the desk's.
func (s *Service) Buffers() *Buffers { return &s.buffers }

// WithChunk lends memory for a text on its way.
func (b *Buffers) WithChunk(fn func([]byte) error) error {
	chunk, ok := b.chunks.Get().(*[chunkBytes]byte)
	if !ok {
		chunk = new([chunkBytes]byte)
	}
	defer b.chunks.Put(chunk)
	return fn(chunk[:])
}

// NewWriter makes one.
func (b *Buffers) NewWriter(dst io.Writer) *PooledWriter {
	return &PooledWriter{dst: dst, pool: &b.writers}
}

// PooledWriter gathers answers as a bufio.Writer does, and like that takes nothing more after an error. It has a
// buffer only while something is in it.
type PooledWriter struct {
	dst  io.Writer
	pool *sync.Pool
	buf  *bufio.Writer
}

func (w *PooledWriter) buffer() *bufio.Writer {
	if w.buf == nil {
		if w.buf, _ = w.pool.Get().(*bufio.Writer); w.buf == nil {
			w.buf = bufio.NewWriterSize(nil, chunkBytes)
		}
		w.buf.Reset(w.dst)
	}
	return w.buf
}

// Write implements io.Writer.
func (w *PooledWriter) Write(p []byte) (int, error) { return w.buffer().Write(p) }

// WriteString implements io.StringWriter.
func (w *PooledWriter) WriteString(s string) (int, error) { return w.buffer().WriteString(s) }

// Flush sends what was gathered.
func (w *PooledWriter) Flush() error {
	if w.buf == nil {
		return nil
	}
	if err := w.buf.Flush(); err != nil {
		return err // the buffer stays, and remembers it
	}
	w.buf.Reset(nil)
	w.pool.Put(w.buf)
	w.buf = nil
	return nil
}
