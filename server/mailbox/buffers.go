package mailbox

import (
	"bufio"
	"io"
	"sync"
)

// chunkBytes is the size of pooled buffers, equal to the payload of one TLS record.
const chunkBytes = 16 << 10

// Buffers pools I/O buffers among a Service's sessions, most of which are usually idle.
type Buffers struct{ writers, chunks sync.Pool }

// Buffers returns the service's buffer pool.
func (s *Service) Buffers() *Buffers { return &s.buffers }

// WithChunk calls fn with a pooled buffer for copying message data. fn must not retain it.
func (b *Buffers) WithChunk(fn func([]byte) error) error {
	chunk, ok := b.chunks.Get().(*[chunkBytes]byte)
	if !ok {
		chunk = new([chunkBytes]byte)
	}
	defer b.chunks.Put(chunk)
	return fn(chunk[:])
}

// NewWriter returns a PooledWriter that writes to dst.
func (b *Buffers) NewWriter(dst io.Writer) *PooledWriter {
	return &PooledWriter{dst: dst, pool: &b.writers}
}

// PooledWriter buffers output like bufio.Writer, and likewise rejects all writes after an error. It holds a pooled
// buffer only while it has unflushed data.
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

// Flush writes the buffered data and returns the buffer to the pool.
func (w *PooledWriter) Flush() error {
	if w.buf == nil {
		return nil
	}
	if err := w.buf.Flush(); err != nil {
		return err // keep the buffer, which retains the error
	}
	w.buf.Reset(nil)
	w.pool.Put(w.buf)
	w.buf = nil
	return nil
}
