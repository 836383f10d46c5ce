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
			dst = append(dst, trimEOL(line)...)
			dst = append(dst, '\r', '\n')
		}
		return dst
	}
	for _, c := range bytes.TrimRight(f.raw[:max(f.colon, 0)], whitespace) {
		dst = append(dst, lower(c))
	}
	dst = append(dst, ':')
	begin := len(dst)
	pendingSpace := false
	for _, c := range f.value() {
		if c == ' ' || c == '\t' || c == '\r' || c == '\n' {
			pendingSpace = true
			continue
		}
		if pendingSpace && len(dst) > begin {
			dst = append(dst, ' ')
		}
		pendingSpace = false
		dst = append(dst, c)
	}
	return append(dst, '\r', '\n')
}

func trimEOL(line []byte) []byte {
	return bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
}

// appendSignature adds the field that holds the signature itself: without the value of its
// tag b, and without a line end (RFC 6376 section 3.7).
func appendSignature(dst []byte, f field, relaxed bool) []byte {
	offset := f.colon + 1
	for part := range bytes.SplitSeq(f.value(), []byte(";")) {
		name, _, ok := bytes.Cut(part, []byte("="))
		if ok && string(bytes.Trim(name, whitespace)) == "b" {
			value := offset + len(name) + 1
			raw := append(make([]byte, 0, len(f.raw)), f.raw[:value]...)
			f.raw = append(raw, f.raw[offset+len(part):]...)
			break
		}
		offset += len(part) + 1
	}
	return bytes.TrimSuffix(appendField(dst, f, relaxed), []byte("\r\n"))
}

// bodyHash makes the hash of a body, which it gets in pieces (RFC 6376 section 3.4.3 and
// 3.4.4). Empty lines wait as a number until something follows, for those at the end do not
// count, and there may be any number of them.
type bodyHash struct {
	hash         hash.Hash
	relaxed      bool
	pendingEOLs  int64 // line ends that wait
	pendingCR    bool  // a CR waits
	pendingSpace bool  // relaxed: white space waits
	nonEmpty     bool  // something was not empty
	out          []byte
}

// Octets that are read, and hashed, at once.
const (
	readBufferSize = 8 << 10
	hashBufferSize = 4 << 10
)

func newBodyHash(relaxed bool) *bodyHash {
	return &bodyHash{hash: sha256.New(), relaxed: relaxed, out: make([]byte, 0, hashBufferSize)}
}

func (b *bodyHash) write(p []byte) {
	for len(p) > 0 {
		n := bytes.IndexByte(p, '\n')
		if n < 0 {
			b.writeFragment(p)
			return
		}
		b.writeFragment(p[:n])
		b.pendingCR, b.pendingSpace = false, false
		b.pendingEOLs++
		p = p[n+1:]
	}
}

// writeFragment takes a piece of a line. A CR at its end may belong to the line end.
func (b *bodyHash) writeFragment(p []byte) {
	if len(p) == 0 {
		return
	}
	b.flushBareCR()
	if p[len(p)-1] == '\r' {
		b.pendingCR = true
		p = p[:len(p)-1]
	}
	b.writeCanonical(p)
}

// flushBareCR lets a CR go that belonged to no line end.
func (b *bodyHash) flushBareCR() {
	if b.pendingCR {
		b.pendingCR = false
		b.flushEOLs()
		if b.pendingSpace {
			b.putBytes(' ')
			b.pendingSpace = false
		}
		b.putBytes('\r')
	}
}

func (b *bodyHash) writeCanonical(p []byte) {
	if !b.relaxed {
		if len(p) > 0 {
			b.flushEOLs()
			b.put(p)
		}
		return
	}
	if n := len(p); n > 0 && !b.pendingSpace && p[n-1] != ' ' && bytes.IndexByte(p, '\t') < 0 && !bytes.Contains(p, []byte("  ")) {
		b.flushEOLs() // most lines are as they should be
		b.put(p)
		return
	}
	for len(p) > 0 {
		n := 0
		for n < len(p) && p[n] != ' ' && p[n] != '\t' {
			n++
		}
		if n > 0 {
			b.flushEOLs()
			if b.pendingSpace {
				b.putBytes(' ')
				b.pendingSpace = false
			}
			b.put(p[:n])
		}
		for n < len(p) && (p[n] == ' ' || p[n] == '\t') {
			b.pendingSpace = true
			n++
		}
		p = p[n:]
	}
}

// flushEOLs lets the line ends go that were not the last.
func (b *bodyHash) flushEOLs() {
	b.nonEmpty = true
	for ; b.pendingEOLs > 0; b.pendingEOLs-- {
		b.putBytes('\r', '\n')
	}
}

func (b *bodyHash) put(p []byte) {
	if len(p) > cap(b.out)/2 {
		b.reserve(cap(b.out))
		b.hash.Write(p)
		return
	}
	b.reserve(len(p))
	b.out = append(b.out, p...)
}

// putBytes is put without memory of its own.
func (b *bodyHash) putBytes(p ...byte) {
	b.reserve(len(p))
	b.out = append(b.out, p...)
}

func (b *bodyHash) reserve(n int) {
	if len(b.out)+n > cap(b.out) {
		b.hash.Write(b.out)
		b.out = b.out[:0]
	}
}

// sum ends the body. An empty one is a line end if it is simple, and nothing if relaxed.
func (b *bodyHash) sum() []byte {
	b.flushBareCR()
	if b.nonEmpty || !b.relaxed {
		b.putBytes('\r', '\n')
	}
	b.hash.Write(b.out)
	return b.hash.Sum(nil)
}

// errHeaderTooLong is why the body of a message with an endless header is not read.
var errHeaderTooLong = errors.New("the header is too long")

// hashBody reads a body to its end.
func hashBody(ctx context.Context, body io.Reader, hashes ...*bodyHash) error {
	if body == nil {
		return errHeaderTooLong
	}
	buf := make([]byte, readBufferSize)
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
