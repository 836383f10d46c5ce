package smtpd

import (
	"bytes"
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// header follows the header of a message, whose lines end in CRLF. It finds where one must
// be put right, so that a reader takes the text for text and not for a part of the header,
// and nothing for this server's word that is not, and says when a header is too large or in a
// loop.
type header struct {
	maxBytes int
	maxHops  int               // Received fields
	forged   func([]byte) bool // see Filter; asked about fields that isOurs knows

	by []byte // how a Received field names this server; empty: nobody wants to know

	// customer: one of ours has written the message. Some of their programs name in its header whom
	// nobody is to see, and rely on their server to take that away; others write fields without a value.
	customer bool
	signed   bool // a DKIM signature was seen, which may cover fields without a value
	blind    bool // in a field that is left out
	drop     int  // octets that are left out, behind those that take has passed on

	past  bool // the header has ended
	bytes int  // of it so far, line ends not counted
	hops  int
	trace bool // in a Received field
	here  int  // times that the message was here before
	lines int
	amid  bool // in a line whose beginning was looked at
}

const (
	emptyLine   = "\r\n"
	mailboxLine = "X-Mailbox-Line: " // the name by which other servers know such a line
	forgedField = "X-Removed-"       // before the name of a field in which this server would speak
)

// take looks at octets of the message and says how many of them may go on. Behind these,
// missing is to be put, and h.drop octets are to be left out. The others begin a line; while the
// header has not ended, they are to come again with what follows, unless whole says that nothing can.
func (h *header) take(p []byte, whole bool) (n int, missing string, r *refusal) {
	h.drop = 0
	for n < len(p) && !h.past {
		line, _, ended := bytes.Cut(p[n:], []byte{'\n'})
		if !h.amid {
			kind := h.begins(bytes.TrimSuffix(line, []byte{'\r'}), ended)
			goesOn := kind == field && (line[0] == ' ' || line[0] == '\t')
			h.trace = kind == received || h.trace && goesOn
			h.blind = kind == blind || h.blind && goesOn
			switch kind {
			case unknown:
				if n > 0 || !whole {
					return n, "", nil // asked once more, whole is about this line
				}
				h.past = true
				return n, emptyLine, nil
			case text:
				h.past = true
				return n, emptyLine, nil
			case mailbox:
				h.amid = true
				return n, mailboxLine, nil
			case nothing:
				h.past = true
				return len(p), "", nil
			case received:
				h.hops++
			case needed:
				length, all := fieldLength(p[n:])
				if !all && (n > 0 || !whole) {
					return n, "", nil
				}
				h.blind = relay.IsEmptyRequiredHeader(p[n : n+length])
			case ours:
				// Its value may stand on the next lines. What does not fit into the buffer has to
				// be judged by its beginning.
				length, all := fieldLength(p[n:])
				if !all && (n > 0 || !whole) {
					return n, "", nil
				}
				if h.forged(p[n : n+length]) {
					h.amid = true
					return n, forgedField, nil
				}
			}
		}
		if h.bytes += len(line); h.bytes > h.maxBytes {
			return n, "", refuse(reasonHeader, 552, mail.Status{5, 3, 4}, fmt.Sprintf("message header exceeds %d octets", h.maxBytes))
		}
		if h.hops > h.maxHops {
			return n, "", refuse(reasonLoop, 554, mail.Status{5, 4, 6},
				fmt.Sprintf("mail loop detected: more than %d hops", h.maxHops))
		}
		if h.trace && len(h.by) > 0 && bytes.Contains(line, h.by) {
			h.here++
		}
		length := len(line)
		if h.amid = !ended; ended {
			length++
			h.lines++
		}
		if h.blind {
			h.drop = length
			return n, "", nil
		}
		n += length
	}
	return n, "", nil
}

// lineKind is what a line of a header is.
type lineKind uint8

const (
	unknown  lineKind = iota // too little of it is there
	field                    // a field, or the continuation of one
	received                 // a Received field
	nothing                  // the empty line that ends the header
	text                     // no line of a header: the empty line is missing
	mailbox                  // what a file of messages has before each
	ours                     // a field in which servers say what they think of the message
	blind                    // one that names recipients whom the others are not to see
	needed                   // one that a customer's message must have, and that says something
)

// fieldLength is how long the field at the beginning of p is, with the lines that continue it.
// Not all: it may go on.
func fieldLength(p []byte) (n int, all bool) {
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

// isOurs knows the fields in which this server speaks.
func isOurs(name []byte) bool {
	return bytes.EqualFold(name, []byte("Authentication-Results")) || bytes.EqualFold(name, []byte(policy.SummaryHeader))
}

// begins looks at the beginning of a line, without its end.
func (h *header) begins(line []byte, ended bool) lineKind {
	switch {
	case len(line) == 0 && ended:
		return nothing
	case len(line) == 0:
		return unknown
	case line[0] == ' ' || line[0] == '\t':
		if h.lines == 0 { // it would belong to the field that this server has put before it
			return text
		}
		return field
	case h.lines == 0 && bytes.HasPrefix(bytes.TrimLeft(line, ">"), []byte("From ")):
		return mailbox
	}
	name, _, colon := bytes.Cut(line, []byte{':'})
	// Blanks may stand before the colon (RFC 5322 section 4.5), not within the name.
	word := bytes.TrimRight(name, " \t")
	for _, ch := range word {
		if ch <= ' ' || ch >= 0x7f {
			return text
		}
	}
	switch {
	case !colon && !ended:
		return unknown
	case !colon || len(word) == 0:
		return text
	case bytes.EqualFold(word, []byte("Received")):
		return received
	case h.forged != nil && isOurs(word):
		return ours
	case h.customer && bytes.EqualFold(word, []byte("DKIM-Signature")):
		h.signed = true
	case h.customer && relay.IsBccHeader(word):
		return blind
	case h.customer && !h.signed && relay.IsRequiredHeader(word):
		return needed
	}
	return field
}
