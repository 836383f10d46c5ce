package mailbox

import (
	"bufio"
	"io"
	"sync"
)

// outletBytes is a record of TLS.
const outletBytes = 16 << 10

// buffers are shared by all sessions: most of them wait most of the time.
var buffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, outletBytes) }}

// Outlet gathers answers as a bufio.Writer does, and like that takes nothing more after an error. It has a
// buffer only while something is in it.
type Outlet struct {
	To  io.Writer
	buf *bufio.Writer
}

func (o *Outlet) buffer() *bufio.Writer {
	if o.buf == nil {
		o.buf = buffers.Get().(*bufio.Writer)
		o.buf.Reset(o.To)
	}
	return o.buf
}

// Write implements io.Writer.
func (o *Outlet) Write(p []byte) (int, error) { return o.buffer().Write(p) }

// WriteString implements io.StringWriter.
func (o *Outlet) WriteString(s string) (int, error) { return o.buffer().WriteString(s) }

// Flush sends what was gathered.
func (o *Outlet) Flush() error {
	if o.buf == nil {
		return nil
	}
	if err := o.buf.Flush(); err != nil {
		return err // the buffer stays, and remembers it
	}
	o.buf.Reset(nil)
	buffers.Put(o.buf)
	o.buf = nil
	return nil
}
