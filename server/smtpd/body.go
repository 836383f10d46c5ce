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

// bodies makes bodies and bounds the memory of all of them together.
type bodies struct {
	fs   host.FS
	dir  string
	log  *slog.Logger
	used atomic.Int64 // bytes of memory in use
	seq  atomic.Uint64
	pool sync.Pool
	m    *metrics

	beside atomic.Int64 // bytes for recipients of these messages, and for fields that are added to them
}

// prepare makes the directory of temporary files and removes what an earlier
// run has left there: no mail, for nothing in it was ever acknowledged.
func (s *bodies) prepare() error {
	if err := s.fs.MkdirAll(s.dir, 0o700); err != nil {
		return fmt.Errorf("create the directory for large messages: %w", err)
	}
	names, err := s.fs.List(s.dir)
	if err != nil {
		return fmt.Errorf("read the directory for large messages: %w", err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, tempPrefix) {
			if err := s.fs.Remove(s.fs.PathJoin(s.dir, name)); err != nil {
				return fmt.Errorf("remove stale temporary file: %w", err)
			}
		}
	}
	return nil
}

// all is what counts against the memory that there may be.
func (s *bodies) all() int64 { return s.used.Load() + s.beside.Load() }

// take counts memory for a recipient; false: there is too little. Many clients could fill
// it without ever sending a message, so all recipients may take half of it.
func (s *bodies) take(n, memory int64) bool {
	if s.beside.Add(n) <= memory/2 && s.all() <= memory {
		return true
	}
	s.beside.Add(-n)
	return false
}

// body is one message while it comes in: in memory, and when it is large and
// memory gets scarce in a temporary file with one chunk of memory before it. It
// belongs to one goroutine. close gives everything back and must be called.
type body struct {
	s       *bodies
	memory  int64 // what all bodies may use
	spillAt int64 // no more than this goes to a file

	chunks []*chunk
	fill   int   // used octets of the last chunk
	size   int64 // octets in all
	file   vfs.File
	name   string
}

// open prepares b for a message that begins with head. How large a message may
// be is not b's business.
func (b *body) open(s *bodies, shared *settings, head []byte) *refusal {
	*b = body{s: s, memory: int64(shared.MaxBodyMemory), spillAt: int64(shared.SpillAt), chunks: b.chunks[:0]}
	return b.add(head)
}

// add puts octets at the end.
func (b *body) add(p []byte) *refusal {
	for len(p) > 0 {
		to, r := b.space()
		if r != nil {
			return r
		}
		n := copy(to, p)
		b.took(n)
		p = p[n:]
	}
	return nil
}

// space is where the next octets go, at least one. After a refusal b holds
// nothing.
func (b *body) space() ([]byte, *refusal) {
	if len(b.chunks) == 0 || b.fill == chunkBytes {
		if r := b.grow(); r != nil {
			b.close()
			return nil, r
		}
	}
	return b.chunks[len(b.chunks)-1][b.fill:], nil
}

// took says how many octets were put there.
func (b *body) took(n int) {
	b.fill += n
	b.size += int64(n)
}

// grow makes room in the last chunk.
func (b *body) grow() *refusal {
	switch {
	case b.file != nil:
		return b.flush()
	case len(b.chunks) > 0 && b.mustSpill():
		return b.spill()
	}
	if b.s.used.Add(chunkBytes)+b.s.beside.Load() > b.memory {
		b.s.used.Add(-chunkBytes)
		return refuse(reasonMemory, 452, mail.Status{4, 3, 1}, "too many messages in progress; try again later")
	}
	c, _ := b.s.pool.Get().(*chunk)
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
	used := b.s.all()
	large := int64(len(b.chunks)+1)*chunkBytes > b.spillAt
	return large && used >= b.memory/2 || used >= b.memory/4*3
}

// spill moves everything to a temporary file and keeps one chunk.
func (b *body) spill() *refusal {
	b.name = b.s.fs.PathJoin(b.s.dir, tempPrefix+strconv.FormatUint(b.s.seq.Add(1), 10)+".body")
	f, err := b.s.fs.Create(b.name, vfs.WriteCategoryUnspecified)
	if err != nil {
		b.name = ""
		return b.failed(err)
	}
	b.file = f
	b.s.m.spilled.Inc()
	return b.flush()
}

// flush writes the chunks to the file and keeps the last of them, empty.
func (b *body) flush() *refusal {
	last := len(b.chunks) - 1
	for i, c := range b.chunks {
		n := chunkBytes
		if i == last {
			n = b.fill
		}
		if _, err := b.file.Write(c[:n]); err != nil {
			return b.failed(err)
		}
	}
	b.release(b.chunks[:last])
	b.chunks[0], b.fill = b.chunks[last], 0
	b.chunks = b.chunks[:1]
	return nil
}

func (b *body) failed(err error) *refusal {
	b.s.log.Error("cannot write a large message to its temporary file", "dir", b.s.dir, "error", err)
	return refuse(reasonLowSpace, 452, mail.Status{4, 3, 1}, "insufficient storage for a large message; try again later")
}

// finish is for when the message is whole: if it lies in a file, the rest goes there, too.
func (b *body) finish() *refusal {
	if b.file == nil || b.fill == 0 {
		return nil
	}
	return b.flush()
}

// reader gives the whole message, each time from its beginning; use it between finish and
// close. It is an io.ReaderAt, too, for who makes copies.
func (b *body) reader() io.Reader {
	if b.file == nil {
		return io.NewSectionReader(inMemory(b.chunks), 0, b.size)
	}
	return io.NewSectionReader(b.file, 0, b.size)
}

func (b *body) release(chunks []*chunk) {
	for i, c := range chunks {
		b.s.pool.Put(c)
		chunks[i] = nil
	}
	b.s.used.Add(-chunkBytes * int64(len(chunks)))
}

// close gives back memory and file. Closing twice, or what was never opened, is
// nothing.
func (b *body) close() {
	if b.s == nil {
		return
	}
	b.release(b.chunks)
	if b.file != nil {
		b.file.Close()
		if err := b.s.fs.Remove(b.name); err != nil {
			b.s.log.Warn("cannot remove temporary file; it will be removed at the next start", "file", b.name, "error", err)
		}
	}
	*b = body{chunks: b.chunks[:0]}
}

// inMemory reads a message that lies there. Whoever asks knows where it ends.
type inMemory []*chunk

func (m inMemory) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		at := off + int64(n)
		if at/chunkBytes >= int64(len(m)) {
			return n, io.EOF
		}
		n += copy(p[n:], m[at/chunkBytes][at%chunkBytes:])
	}
	return n, nil
}
