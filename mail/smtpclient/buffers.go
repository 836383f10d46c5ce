package smtpclient

import (
	"bufio"
	"sync"
)

// BufferPool recycles the buffers of closed connections, which are most of the memory that a short session allocates.
// The zero value is ready for use, and a nil pool recycles nothing.
type BufferPool struct{ pool sync.Pool }

// get returns empty buffers without a connection.
func (p *BufferPool) get() *bufio.ReadWriter {
	if p != nil {
		if rw, ok := p.pool.Get().(*bufio.ReadWriter); ok {
			return rw
		}
	}
	return bufio.NewReadWriter(bufio.NewReaderSize(nil, maxReplyLine), bufio.NewWriterSize(nil, maxWriteBytes))
}

// put discards the data in the buffers and recycles them.
func (p *BufferPool) put(r *bufio.Reader, w *bufio.Writer) {
	if p != nil {
		r.Reset(nil)
		w.Reset(nil)
		p.pool.Put(bufio.NewReadWriter(r, w))
	}
}
