package msgauth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
)

// appendField adds a field as it is signed (RFC 6376 section 3.4.1 and 3.4.2). A line end
// without CR counts as a whole one: on the wire it was.
func appendField(dst []byte, f field, relaxed bool) []byte {
	if !relaxed {
		for line := range bytes.Lines(f.raw) {
			dst = append(dst, trimEnd(line)...)
			dst = append(dst, '\r', '\n')
		}
		return dst
	}
	for _, c := range bytes.TrimRight(f.raw[:max(f.colon, 0)], blanks) {
		dst = append(dst, lower(c))
	}
	dst = append(dst, ':')
	begin := len(dst)
	blank := false
	for _, c := range f.value() {
		if c == ' ' || c == '\t' || c == '\r' || c == '\n' {
			blank = true
			continue
		}
		if blank && len(dst) > begin {
			dst = append(dst, ' ')
		}
		blank = false
		dst = append(dst, c)
	}
	return append(dst, '\r', '\n')
}

func trimEnd(line []byte) []byte {
	return bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
}

// appendSignature adds the field that holds the signature itself: without the value of its
// tag b, and without a line end (RFC 6376 section 3.7).
func appendSignature(dst []byte, f field, relaxed bool) []byte {
	at := f.colon + 1
	for part := range bytes.SplitSeq(f.value(), []byte(";")) {
		name, _, ok := bytes.Cut(part, []byte("="))
		if ok && string(bytes.Trim(name, blanks)) == "b" {
			value := at + len(name) + 1
			raw := append(make([]byte, 0, len(f.raw)), f.raw[:value]...)
			f.raw = append(raw, f.raw[at+len(part):]...)
			break
		}
		at += len(part) + 1
	}
	return bytes.TrimSuffix(appendField(dst, f, relaxed), []byte("\r\n"))
}

// bodyHash makes the hash of a body, which it gets in pieces (RFC 6376 section 3.4.3 and
// 3.4.4). Empty lines wait as a number until something follows, for those at the end do not
// count, and there may be any number of them.
type bodyHash struct {
	hash    hash.Hash
	relaxed bool
	ends    int64 // line ends that wait
	cr      bool  // a CR waits
	blank   bool  // relaxed: white space waits
	some    bool  // something was not empty
	out     []byte
}

// Octets that are read, and hashed, at once.
const (
	readAtOnce   = 8 << 10
	hashedAtOnce = 4 << 10
)

func newBodyHash(relaxed bool) *bodyHash {
	return &bodyHash{hash: sha256.New(), relaxed: relaxed, out: make([]byte, 0, hashedAtOnce)}
}

func (b *bodyHash) write(p []byte) {
	for len(p) > 0 {
		n := bytes.IndexByte(p, '\n')
		if n < 0 {
			b.text(p)
			return
		}
		b.text(p[:n])
		b.cr, b.blank = false, false
		b.ends++
		p = p[n+1:]
	}
}

// text takes a piece of a line. A CR at its end may belong to the line end.
func (b *bodyHash) text(p []byte) {
	if len(p) == 0 {
		return
	}
	b.single()
	if p[len(p)-1] == '\r' {
		b.cr = true
		p = p[:len(p)-1]
	}
	b.plain(p)
}

// single lets a CR go that belonged to no line end.
func (b *bodyHash) single() {
	if b.cr {
		b.cr = false
		b.begin()
		if b.blank {
			b.short(' ')
			b.blank = false
		}
		b.short('\r')
	}
}

func (b *bodyHash) plain(p []byte) {
	if !b.relaxed {
		if len(p) > 0 {
			b.begin()
			b.put(p)
		}
		return
	}
	if n := len(p); n > 0 && !b.blank && p[n-1] != ' ' && bytes.IndexByte(p, '\t') < 0 && !bytes.Contains(p, []byte("  ")) {
		b.begin() // most lines are as they should be
		b.put(p)
		return
	}
	for len(p) > 0 {
		n := 0
		for n < len(p) && p[n] != ' ' && p[n] != '\t' {
			n++
		}
		if n > 0 {
			b.begin()
			if b.blank {
				b.short(' ')
				b.blank = false
			}
			b.put(p[:n])
		}
		for n < len(p) && (p[n] == ' ' || p[n] == '\t') {
			b.blank = true
			n++
		}
		p = p[n:]
	}
}

// begin lets the line ends go that were not the last.
func (b *bodyHash) begin() {
	b.some = true
	for ; b.ends > 0; b.ends-- {
		b.short('\r', '\n')
	}
}

func (b *bodyHash) put(p []byte) {
	if len(p) > cap(b.out)/2 {
		b.room(cap(b.out))
		b.hash.Write(p)
		return
	}
	b.room(len(p))
	b.out = append(b.out, p...)
}

// short is put without memory of its own.
func (b *bodyHash) short(p ...byte) {
	b.room(len(p))
	b.out = append(b.out, p...)
}

func (b *bodyHash) room(n int) {
	if len(b.out)+n > cap(b.out) {
		b.hash.Write(b.out)
		b.out = b.out[:0]
	}
}

// sum ends the body. An empty one is a line end if it is simple, and nothing if relaxed.
func (b *bodyHash) sum() []byte {
	b.single()
	if b.some || !b.relaxed {
		b.short('\r', '\n')
	}
	b.hash.Write(b.out)
	return b.hash.Sum(nil)
}

// errCut is why the body of a message with an endless header is not read.
var errCut = errors.New("the header is too long")

// hashBody reads a body to its end.
func hashBody(ctx context.Context, body io.Reader, hashes ...*bodyHash) error {
	if body == nil {
		return errCut
	}
	buf := make([]byte, readAtOnce)
	for {
		n, err := body.Read(buf)
		for _, h := range hashes {
			h.write(buf[:n])
		}
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
	}
}
