package smtpd

import (
	"bytes"
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// headerScanner follows the header of a message, whose lines end in CRLF. It finds where one must
// be put right, so that a reader takes the text for text and not for a part of the header,
// and nothing for this server's word that is not, and says when a header is too large or in a
// loop.
type headerScanner struct {
	maxBytes int
	maxHops  int               // Received fields
	isForged func([]byte) bool // see Filter; asked about fields that isResultsHeader knows

	byClause []byte // how a Received field names this server; empty: nobody wants to know

	// customer: one of ours has written the message. Some of their programs name in its header whom
	// nobody is to see, and rely on their server to take that away; others write fields without a value.
	fromCustomer bool
	dkimSigned   bool // a DKIM signature was seen, which may cover fields without a value
	dropping     bool // in a field that is left out
	dropBytes    int  // octets that are left out, behind those that take has passed on

	done       bool // the header has ended
	bytes      int  // of it so far, line ends not counted
	hops       int
	inReceived bool // in a Received field
	ownHops    int  // times that the message was here before
	lines      int
	midLine    bool // in a line whose beginning was looked at
}

const (
	emptyLine      = "\r\n"
	mboxLinePrefix = "X-Mailbox-Line: " // the name by which other servers know such a line
	forgedPrefix   = "X-Removed-"       // before the name of a field in which this server would speak
)

// scan looks at octets of the message and says how many of them may go on. Behind these,
// missing is to be put, and h.drop octets are to be left out. The others begin a line; while the
// header has not ended, they are to come again with what follows, unless whole says that nothing can.
func (h *headerScanner) scan(p []byte, final bool) (n int, insert string, r *rejection) {
	h.dropBytes = 0
	for n < len(p) && !h.done {
		line, _, hasEOL := bytes.Cut(p[n:], []byte{'\n'})
		if !h.midLine {
			kind := h.classify(bytes.TrimSuffix(line, []byte{'\r'}), hasEOL)
			continued := kind == lineField && (line[0] == ' ' || line[0] == '\t')
			h.inReceived = kind == lineReceived || h.inReceived && continued
			h.dropping = kind == lineBcc || h.dropping && continued
			switch kind {
			case lineIncomplete:
				if n > 0 || !final {
					return n, "", nil // asked once more, whole is about this line
				}
				h.done = true
				return n, emptyLine, nil
			case lineBody:
				h.done = true
				return n, emptyLine, nil
			case lineMboxFrom:
				h.midLine = true
				return n, mboxLinePrefix, nil
			case lineBlank:
				h.done = true
				return len(p), "", nil
			case lineReceived:
				h.hops++
			case lineRequired:
				length, complete := fieldLength(p[n:])
				if !complete && (n > 0 || !final) {
					return n, "", nil
				}
				h.dropping = relay.IsEmptyRequiredHeader(p[n : n+length])
			case lineResults:
				// Its value may stand on the next lines. What does not fit into the buffer has to
				// be judged by its beginning.
				length, complete := fieldLength(p[n:])
				if !complete && (n > 0 || !final) {
					return n, "", nil
				}
				if h.isForged(p[n : n+length]) {
					h.midLine = true
					return n, forgedPrefix, nil
				}
			}
		}
		if h.bytes += len(line); h.bytes > h.maxBytes {
			return n, "", reject(reasonHeader, 552, mail.Status{5, 3, 4}, fmt.Sprintf("message header exceeds %d octets", h.maxBytes))
		}
		if h.hops > h.maxHops {
			return n, "", reject(reasonLoop, 554, mail.Status{5, 4, 6},
				fmt.Sprintf("mail loop detected: more than %d hops", h.maxHops))
		}
		if h.inReceived && len(h.byClause) > 0 && bytes.Contains(line, h.byClause) {
			h.ownHops++
		}
		length := len(line)
		if h.midLine = !hasEOL; hasEOL {
			length++
			h.lines++
		}
		if h.dropping {
			h.dropBytes = length
			return n, "", nil
		}
		n += length
	}
	return n, "", nil
}

// lineKind is what a line of a header is.
type lineKind uint8

const (
	lineIncomplete lineKind = iota // too little of it is there
	lineField                      // a field, or the continuation of one
	lineReceived                   // a Received field
	lineBlank                      // the empty line that ends the header
	lineBody                       // no line of a header: the empty line is missing
	lineMboxFrom                   // what a file of messages has before each
	lineResults                    // a field in which servers say what they think of the message
	lineBcc                        // one that names recipients whom the others are not to see
	lineRequired                   // one that a customer's message must have, and that says something
)

// fieldLength is how long the field at the beginning of p is, with the lines that continue it.
// Not all: it may go on.
func fieldLength(p []byte) (n int, complete bool) {
	for {
		i := bytes.IndexByte(p[n:], '\n')
		if i < 0 || n+i+1 == len(p) {
			return len(p), false
		}
		if n += i + 1; p[n] != ' ' && p[n] != '\t' {
			return n, true
		}
	}
}

// isResultsHeader knows the fields in which this server speaks.
func isResultsHeader(name []byte) bool {
	return bytes.EqualFold(name, []byte("Authentication-Results")) || bytes.EqualFold(name, []byte(policy.SummaryHeader))
}

// classify looks at the beginning of a line, without its end.
func (h *headerScanner) classify(line []byte, hasEOL bool) lineKind {
	switch {
	case len(line) == 0 && hasEOL:
		return lineBlank
	case len(line) == 0:
		return lineIncomplete
	case line[0] == ' ' || line[0] == '\t':
		if h.lines == 0 { // it would belong to the field that this server has put before it
			return lineBody
		}
		return lineField
	case h.lines == 0 && bytes.HasPrefix(bytes.TrimLeft(line, ">"), []byte("From ")):
		return lineMboxFrom
	}
	name, _, colon := bytes.Cut(line, []byte{':'})
	// Blanks may stand before the colon (RFC 5322 section 4.5), not within the name.
	fieldName := bytes.TrimRight(name, " \t")
	for _, ch := range fieldName {
		if ch <= ' ' || ch >= 0x7f {
			return lineBody
		}
	}
	switch {
	case !colon && !hasEOL:
		return lineIncomplete
	case !colon || len(fieldName) == 0:
		return lineBody
	case bytes.EqualFold(fieldName, []byte("Received")):
		return lineReceived
	case h.isForged != nil && isResultsHeader(fieldName):
		return lineResults
	case h.fromCustomer && bytes.EqualFold(fieldName, []byte("DKIM-Signature")):
		h.dkimSigned = true
	case h.fromCustomer && relay.IsBccHeader(fieldName):
		return lineBcc
	case h.fromCustomer && !h.dkimSigned && relay.IsRequiredHeader(fieldName):
		return lineRequired
	}
	return lineField
}
