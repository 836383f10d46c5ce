package smtpclient

import (
	"bufio"
	"sync"
)

// BufferPool recycles the write buffers of closed connections, which are most of the memory that a short session
// allocates. The zero value is ready for use, and a nil pool recycles nothing.
type BufferPool struct{ writers sync.Pool }

// get returns an empty writer without a destination.
func (p *BufferPool) get() *bufio.Writer {
	if p != nil {
		if w, ok := p.writers.Get().(*bufio.Writer); ok {
			return w
		}
	}
	return bufio.NewWriterSize(nil, maxWriteBytes)
}

// put discards the unsent data of w and recycles it.
func (p *BufferPool) put(w *bufio.Writer) {
	if p != nil {
		w.Reset(nil)
		p.writers.Put(w)
	}
}
