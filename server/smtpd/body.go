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
	"bsmtpd/server/intake"
)

const (
	chunkBytes = 8 << 10  // unit of allocation for message buffers
	tempPrefix = "smtpd-" // name prefix of temporary files
)

// chunk is a pooled piece of a message buffer.
type chunk [chunkBytes]byte

// bodyPool supplies the buffers of incoming messages and tracks their total memory use.
type bodyPool struct {
	fs      host.FS
	dir     string
	log     *slog.Logger
	used    atomic.Int64 // bytes in allocated chunks
	seq     atomic.Uint64
	chunks  sync.Pool
	metrics *metrics

	overhead atomic.Int64 // bytes reserved for recipients and added headers
}

// prepare creates the temporary directory and removes files left by an earlier run. No mail is lost, because those
// messages were never acknowledged.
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

// totalBytes returns the memory that counts against max_body_memory.
func (p *bodyPool) totalBytes() int64 { return p.used.Load() + p.overhead.Load() }

// reserve reserves n bytes for a recipient and reports whether they were available. Recipients may use only half of
// limit, because clients could otherwise exhaust it without ever sending a message.
func (p *bodyPool) reserve(n, limit int64) bool {
	if p.overhead.Add(n) <= limit/2 && p.totalBytes() <= limit {
		return true
	}
	p.overhead.Add(-n)
	return false
}

// body buffers one incoming message. It uses memory, and spills to a temporary file, keeping one chunk as a write
// buffer, when memory is scarce. Only one goroutine may use it. The caller must call close.
type body struct {
	pool        *bodyPool
	memoryLimit int64 // limit for all messages together
	spillAt     int64 // size above which the message counts as large; see mustSpill

	chunks []*chunk
	fill   int   // bytes used in the last chunk
	size   int64 // total bytes
	file   vfs.File
	name   string
	loans  int // calls of Lend that have not been released
}

// open initializes b for a message that starts with prefix. b does not enforce the message size limit.
func (b *body) open(p *bodyPool, shared *settings, prefix []byte) *rejection {
	*b = body{pool: p, memoryLimit: int64(shared.MaxBodyMemory), spillAt: int64(shared.BodyBufferSize), chunks: b.chunks[:0]}
	return b.write(prefix)
}

// write appends p to the message.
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

// nextBuffer returns a nonempty slice to receive the next bytes. On failure it closes b.
func (b *body) nextBuffer() ([]byte, *rejection) {
	if len(b.chunks) == 0 || b.fill == chunkBytes {
		if r := b.grow(); r != nil {
			b.close()
			return nil, r
		}
	}
	return b.chunks[len(b.chunks)-1][b.fill:], nil
}

// advance records that n bytes were written to the slice from nextBuffer.
func (b *body) advance(n int) {
	b.fill += n
	b.size += int64(n)
}

// grow provides an empty last chunk, by allocating one or by writing to the temporary file.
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

// mustSpill reports whether b must move to a file instead of growing in memory. A large message may grow while half
// of the memory is free. The last quarter is reserved for the first chunk of each message. Otherwise a few clients
// that stall mid-message could lock out all others.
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

// finish writes any buffered data to the temporary file. Call it before reader.
func (b *body) finish() *rejection {
	if b.file == nil || b.fill == 0 {
		return nil
	}
	return b.flush()
}

// reader returns a new reader for the whole message, valid between finish and close. It also implements
// io.ReaderAt, for callers that make copies.
func (b *body) reader() io.Reader {
	if b.file == nil {
		return memoryReader{io.NewSectionReader(chunkReader(b.chunks), 0, b.size), b}
	}
	return io.NewSectionReader(b.file, 0, b.size)
}

func (b *body) release(chunks []*chunk) {
	for i, c := range chunks {
		if b.loans == 0 { // after a timeout, the cluster may still read a chunk, so no other message must get it
			b.pool.chunks.Put(c)
		}
		chunks[i] = nil
	}
	b.pool.used.Add(-chunkBytes * int64(len(chunks)))
}

// close releases the memory and removes the temporary file. It does nothing if b is not open.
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

// memoryReader reads a message that has not been spilled to a file.
type memoryReader struct {
	*io.SectionReader
	body *body
}

var _ intake.Lender = memoryReader{}

// Lend implements intake.Lender.
func (r memoryReader) Lend(n int) (pieces [][]byte, release func(), err error) {
	end, err := r.Seek(int64(n), io.SeekCurrent)
	if err != nil || end > r.Size() {
		return nil, nil, io.ErrUnexpectedEOF
	}
	pieces = make([][]byte, 0, 1+n/chunkBytes)
	for pos := end - int64(n); pos < end; {
		piece := r.body.chunks[pos/chunkBytes][pos%chunkBytes:]
		piece = piece[:min(int64(len(piece)), end-pos)]
		pieces, pos = append(pieces, piece), pos+int64(len(piece))
	}
	r.body.loans++
	return pieces, func() { r.body.loans-- }, nil
}

// chunkReader is an io.ReaderAt over chunks. The caller must limit reads to the message size.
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
