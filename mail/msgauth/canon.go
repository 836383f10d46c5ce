package msgauth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
)

// appendField appends the canonical form of a header field (RFC 6376 sections 3.4.1 and 3.4.2). A bare LF is
// treated as the CRLF that it was on the wire.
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

// appendSignature appends the canonical form of the signature header itself, without the value of its b= tag and
// without the final CRLF (RFC 6376 section 3.7).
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

// bodyHash canonicalizes and hashes a body incrementally (RFC 6376 sections 3.4.3 and 3.4.4). Empty lines are only
// counted until more content follows, because trailing ones are not hashed and their number is unbounded.
type bodyHash struct {
	hash         hash.Hash
	relaxed      bool
	pendingEOLs  int64 // line endings not yet hashed
	pendingCR    bool  // a CR that may start a CRLF
	pendingSpace bool  // white space not yet hashed (relaxed only)
	nonEmpty     bool  // the body has a non-empty line
	out          []byte
	length       int64 // octets of the canonical body; complete after sum
}

// Buffer sizes in bytes.
const (
	readBufferSize = 8 << 10
	hashBufferSize = 4 << 10
)

// bodyBuffers is the memory for hashing a body.
type bodyBuffers struct {
	read [readBufferSize]byte
	out  [2][hashBufferSize]byte // by canonIndex
}

func (bufs *bodyBuffers) newHash(relaxed bool) *bodyHash {
	return &bodyHash{hash: sha256.New(), relaxed: relaxed, out: bufs.out[canonIndex(!relaxed)][:0]}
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

// writeFragment hashes part of a line. It holds back a trailing CR, which may belong to the line ending.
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

// flushBareCR hashes a pending CR that turned out not to be part of a line ending.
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
		b.flushEOLs() // fast path: most lines are already canonical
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

// flushEOLs hashes the pending line endings, which are now known not to be trailing.
func (b *bodyHash) flushEOLs() {
	b.nonEmpty = true
	for ; b.pendingEOLs > 0; b.pendingEOLs-- {
		b.putBytes('\r', '\n')
	}
}

func (b *bodyHash) put(p []byte) {
	b.length += int64(len(p))
	if len(p) > cap(b.out)/2 {
		b.reserve(cap(b.out))
		b.hash.Write(p)
		return
	}
	b.reserve(len(p))
	b.out = append(b.out, p...)
}

// putBytes is like put, but its argument needs no heap allocation.
func (b *bodyHash) putBytes(p ...byte) {
	b.length += int64(len(p))
	b.reserve(len(p))
	b.out = append(b.out, p...)
}

func (b *bodyHash) reserve(n int) {
	if len(b.out)+n > cap(b.out) {
		b.hash.Write(b.out)
		b.out = b.out[:0]
	}
}

// sum ends the body and returns its hash. An empty body is hashed as CRLF in simple canonicalization, and as
// nothing in relaxed.
func (b *bodyHash) sum() []byte {
	b.flushBareCR()
	if b.nonEmpty || !b.relaxed {
		b.putBytes('\r', '\n')
	}
	b.hash.Write(b.out)
	return b.hash.Sum(nil)
}

// errHeaderTooLong means that the body was not read because the header exceeds maxHeaderBytes.
var errHeaderTooLong = errors.New("the header is too long")

// hashBody writes the whole body to each of the hashes.
func (bufs *bodyBuffers) hashBody(ctx context.Context, body io.Reader, hashes ...*bodyHash) error {
	if body == nil {
		return errHeaderTooLong
	}
	buf := bufs.read[:]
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
