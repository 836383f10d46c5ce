package spool

import (
	"strings"

	"bsmtpd/mail"
)

// A queue ID is assigned when the message is committed, and by then the body is in the Raft log and cannot change.
// Each copy therefore skips the Received header at the start of the body, and prepends it again with an "id" clause
// (RFC 5321 section 4.4).

// Received is this server's Received header, with which the body of a new message starts.
type Received struct {
	Header   string `cbor:"1,keyasint,omitempty"` // the complete field, ending in CRLF
	IDOffset int    `cbor:"2,keyasint,omitempty"` // where in Header the "id" clause belongs
}

const (
	idClausePrefix = " id "
	idClauseBytes  = len(idClausePrefix) + 13 // see mail.ID.String

	// maxPrependForID is the size of Copy.PrependHeaders above which a copy gets no queue ID. It stays well below
	// MaxPrependBytes, because a release from the quarantine lengthens the headers.
	maxPrependForID = MaxPrependBytes / 2
)

// offsetIn returns where the header is, or must be appended, in the prepended headers of c. ok is false if the copy
// gets no queue ID.
func (r *Received) offsetIn(c *Copy, bodySize int64) (offset int, ok bool) {
	switch {
	case !strings.HasSuffix(r.Header, "\r\n"), r.IDOffset <= 0 || r.IDOffset > len(r.Header)-len("\r\n"),
		int64(len(r.Header)) > bodySize, len(c.PrependHeaders)+len(r.Header) > maxPrependForID:
		return 0, false
	case c.SkipBytes == 0:
		return len(c.PrependHeaders), true
	}
	offset = strings.Index(c.PrependHeaders, r.Header) // a subject tag has already replaced the start of the body
	return offset, offset >= 0
}

// WithQueueID returns c with id in the header r, with which its body of bodySize bytes starts. It returns c unchanged
// if r is empty.
func (c Copy) WithQueueID(r *Received, id mail.ID, bodySize int64) Copy {
	offset, ok := r.offsetIn(&c, bodySize)
	if !ok {
		return c
	}
	following := ""
	if c.SkipBytes == 0 {
		c.SkipBytes = int64(len(r.Header))
	} else {
		following = c.PrependHeaders[offset+len(r.Header):]
	}
	c.PrependHeaders = c.PrependHeaders[:offset] + r.Header[:r.IDOffset] + idClausePrefix + id.String() + r.Header[r.IDOffset:] + following
	return c
}

// WithQueueIDOf returns c, a new copy of the body of m, with the Received header that has m's queue ID. It returns c
// unchanged if m has no such header or c replaces the start of the body itself.
func (c Copy) WithQueueIDOf(m *Message) Copy {
	start := int64(len(m.PrependHeaders)-idClauseBytes) - m.SkipBytes
	if c.SkipBytes != 0 || m.SkipBytes == 0 || start < 0 {
		return c
	}
	if header := m.PrependHeaders[start:]; hasQueueID(header, m.ID) {
		c.PrependHeaders, c.SkipBytes = c.PrependHeaders+header, m.SkipBytes
	}
	return c
}

func hasQueueID(header string, id mail.ID) bool {
	return strings.HasPrefix(header, "Received: ") && strings.Contains(header, idClausePrefix+id.String())
}
