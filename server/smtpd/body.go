package smtpd

import (
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	chunkBytes = 8 << 10  // the pieces in which bodies lie in memory
	tempPrefix = "smtpd-" // of the names of temporary files
)

type chunk [chunkBytes]byte

// bodyPool makes bodies and bounds the memory of all of them together.
type bodyPool struct {
	fs      host.FS
	dir     string
	log     *slog.Logger
	used    atomic.Int64 // bytes of memory in use
	seq     atomic.Uint64
	chunks  sync.Pool
	metrics *metrics

	overhead atomic.Int64 // bytes for recipients of these messages, and for fields that are added to them
}

// prepare makes the directory of temporary files and removes what an earlier
// run has left there: no mail, for nothing in it was ever acknowledged.
func (p *bodyPool) prepare() error {
	if err := p.fs.MkdirAll(p.dir, 0o700); err != nil {
		return fmt.Errorf("create the directory for large messages: %w", err)
	}
	names, err := p.fs.List(p.dir)
	if err != nil {
		return fmt.Errorf("read the directory for large messages: %w", err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, tempPrefix) {
			if err := p.fs.Remove(p.fs.PathJoin(p.dir, name)); err != nil {
				return fmt.Errorf("remove stale temporary file: %w", err)
			}
		}
	}
	return nil
}

// totalBytes is what counts against the memory that there may be.
func (p *bodyPool) totalBytes() int64 { return p.used.Load() + p.overhead.Load() }

// reserve counts memory for a recipient; false: there is too little. Many clients could fill
// it without ever sending a message, so all recipients may take half of it.
func (p *bodyPool) reserve(n, limit int64) bool {
	if p.overhead.Add(n) <= limit/2 && p.totalBytes() <= limit {
		return true
	}
	p.overhead.Add(-n)
	return false
}

// body is one message while it comes in: in memory, and when it is large and
// memory gets scarce in a temporary file with one chunk of memory before it. It
// belongs to one goroutine. close gives everything back and must be called.
type body struct {
	pool        *bodyPool
	memoryLimit int64 // what all bodies may use
	spillAt     int64 // no more than this goes to a file

	chunks []*chunk
	fill   int   // used octets of the last chunk
	size   int64 // octets in all
	file   vfs.File
	name   string
}

// open prepares b for a message that begins with head. How large a message may
// be is not b's business.
func (b *body) open(p *bodyPool, shared *settings, prefix []byte) *rejection {
	*b = body{pool: p, memoryLimit: int64(shared.MaxBodyMemory), spillAt: int64(shared.SpillAt), chunks: b.chunks[:0]}
	return b.write(prefix)
}

// write puts octets at the end.
func (b *body) write(p []byte) *rejection {
	for len(p) > 0 {
		dst, r := b.nextBuffer()
		if r != nil {
			return r
		}
		n := copy(dst, p)
		b.advance(n)
		p = p[n:]
	}
	return nil
}

// nextBuffer is where the next octets go, at least one. After a refusal b holds
// nothing.
func (b *body) nextBuffer() ([]byte, *rejection) {
	if len(b.chunks) == 0 || b.fill == chunkBytes {
		if r := b.grow(); r != nil {
			b.close()
			return nil, r
		}
	}
	return b.chunks[len(b.chunks)-1][b.fill:], nil
}

// advance says how many octets were put there.
func (b *body) advance(n int) {
	b.fill += n
	b.size += int64(n)
}

// grow makes room in the last chunk.
func (b *body) grow() *rejection {
	switch {
	case b.file != nil:
		return b.flush()
	case len(b.chunks) > 0 && b.mustSpill():
		return b.spill()
	}
	if b.pool.used.Add(chunkBytes)+b.pool.overhead.Load() > b.memoryLimit {
		b.pool.used.Add(-chunkBytes)
		return reject(reasonMemory, 452, mail.Status{4, 3, 1}, "too many messages in progress; try again later")
	}
	c, _ := b.pool.chunks.Get().(*chunk)
	if c == nil {
		c = new(chunk)
	}
	b.chunks, b.fill = append(b.chunks, c), 0
	return nil
}

// mustSpill says that b may not grow in memory. A large message may as long as
// half of the memory is free. The last quarter is for the first chunks of messages
// only: else a few clients who send half a message and no more would keep all
// others out.
func (b *body) mustSpill() bool {
	used := b.pool.totalBytes()
	large := int64(len(b.chunks)+1)*chunkBytes > b.spillAt
	return large && used >= b.memoryLimit/2 || used >= b.memoryLimit/4*3
}

// spill moves everything to a temporary file and keeps one chunk.
func (b *body) spill() *rejection {
	b.name = b.pool.fs.PathJoin(b.pool.dir, tempPrefix+strconv.FormatUint(b.pool.seq.Add(1), 10)+".body")
	f, err := b.pool.fs.Create(b.name, vfs.WriteCategoryUnspecified)
	if err != nil {
		b.name = ""
		return b.spillError(err)
	}
	b.file = f
	b.pool.metrics.spilled.Inc()
	return b.flush()
}

// flush writes the chunks to the file and keeps the last of them, empty.
func (b *body) flush() *rejection {
	last := len(b.chunks) - 1
	for i, c := range b.chunks {
		n := chunkBytes
		if i == last {
			n = b.fill
		}
		if _, err := b.file.Write(c[:n]); err != nil {
			return b.spillError(err)
		}
	}
	b.release(b.chunks[:last])
	b.chunks[0], b.fill = b.chunks[last], 0
	b.chunks = b.chunks[:1]
	return nil
}

func (b *body) spillError(err error) *rejection {
	b.pool.log.Error("cannot write a large message to its temporary file", "dir", b.pool.dir, "error", err)
	return reject(reasonLowSpace, 452, mail.Status{4, 3, 1}, "insufficient storage for a large message; try again later")
}

// finish is for when the message is whole: if it lies in a file, the rest goes there, too.
func (b *body) finish() *rejection {
	if b.file == nil || b.fill == 0 {
		return nil
	}
	return b.flush()
}

// reader gives the whole message, each time from its beginning; use it between finish and
// close. It is an io.ReaderAt, too, for who makes copies.
func (b *body) reader() io.Reader {
	if b.file == nil {
		return io.NewSectionReader(chunkReader(b.chunks), 0, b.size)
	}
	return io.NewSectionReader(b.file, 0, b.size)
}

func (b *body) release(chunks []*chunk) {
	for i, c := range chunks {
		b.pool.chunks.Put(c)
		chunks[i] = nil
	}
	b.pool.used.Add(-chunkBytes * int64(len(chunks)))
}

// close gives back memory and file. Closing twice, or what was never opened, is
// nothing.
func (b *body) close() {
	if b.pool == nil {
		return
	}
	b.release(b.chunks)
	if b.file != nil {
		b.file.Close()
		if err := b.pool.fs.Remove(b.name); err != nil {
			b.pool.log.Warn("cannot remove temporary file; it will be removed at the next start", "file", b.name, "error", err)
		}
	}
	*b = body{chunks: b.chunks[:0]}
}

// chunkReader reads a message that lies there. Whoever asks knows where it ends.
type chunkReader []*chunk

func (c chunkReader) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		pos := off + int64(n)
		if pos/chunkBytes >= int64(len(c)) {
			return n, io.EOF
		}
		n += copy(p[n:], c[pos/chunkBytes][pos%chunkBytes:])
	}
	return n, nil
}
