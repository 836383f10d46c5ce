package mailbox

import (
	"bufio"
	"io"
	"sync"
)

// pieceBytes is a record of TLS.
const pieceBytes = 16 << 10

// Buffers are shared by a desk's sessions: most of them wait most of the time.
type Buffers struct{ writers, pieces sync.Pool }

// Buffers are the desk's.
func (d *Desk) Buffers() *Buffers { return &d.buffers }

// Piece lends memory for a text on its way.
func (b *Buffers) Piece(use func([]byte) error) error {
	piece, ok := b.pieces.Get().(*[pieceBytes]byte)
	if !ok {
		piece = new([pieceBytes]byte)
	}
	defer b.pieces.Put(piece)
	return use(piece[:])
}

// Outlet makes one.
func (b *Buffers) Outlet(to io.Writer) *Outlet { return &Outlet{to: to, pool: &b.writers} }

// Outlet gathers answers as a bufio.Writer does, and like that takes nothing more after an error. It has a
// buffer only while something is in it.
type Outlet struct {
	to   io.Writer
	pool *sync.Pool
	buf  *bufio.Writer
}

func (o *Outlet) buffer() *bufio.Writer {
	if o.buf == nil {
		if o.buf, _ = o.pool.Get().(*bufio.Writer); o.buf == nil {
			o.buf = bufio.NewWriterSize(nil, pieceBytes)
		}
		o.buf.Reset(o.to)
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
	o.pool.Put(o.buf)
	o.buf = nil
	return nil
}
