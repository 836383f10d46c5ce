package smtpd

import (
	"bytes"
	"fmt"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// headerScanner scans an incoming message header, whose lines end in CRLF, and determines the edits it needs. It
// inserts a missing blank line, so that the body is not parsed as headers, and renames headers that impersonate
// this server. It also detects oversized headers and mail loops.
type headerScanner struct {
	maxBytes int
	maxHops  int               // maximum number of Received headers
	isForged func([]byte) bool // Filter.IsForgedHeader; called for fields that match isResultsHeader

	byClause []byte // this server's "by" clause in a Received header; empty disables ownHops

	// ownHops has the recipient of each earlier pass through this server, up to maxOwnHops. It is empty for a pass with
	// several recipients, whose Received header names none.
	ownHops []mail.Address

	// fromCustomer enables the removal of Bcc headers and empty required headers. Some mail clients rely on the
	// submission server to remove Bcc, and others write headers without a value.
	fromCustomer bool
	dkimSigned   bool // a DKIM signature was seen, which may cover empty headers
	dropping     bool // inside a field that is being removed
	dropBytes    int  // bytes to discard after the n bytes that scan returned

	done       bool // the header has ended
	bytes      int  // header size so far, excluding LFs
	hops       int
	inReceived bool // inside a Received header
	inOwnHop   bool // that header is the last one in ownHops
	lines      int
	midLine    bool // the start of the current line has been classified
}

const (
	emptyLine      = "\r\n"
	mboxLinePrefix = "X-Mailbox-Line: " // the header that other servers use for an mbox From line
	forgedPrefix   = "X-Removed-"       // prepended to the name of a forged header
)

// scan examines the next bytes of the message. The caller must output p[:n] and then insert, and discard the
// following h.dropBytes bytes. Until h.done is set, the remainder must be passed again along with further data.
// final means that no more data can be added to p.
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
					return n, "", nil // rescan, so that final applies to this line alone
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
				h.inOwnHop = false
			case lineRequired:
				length, complete := fieldLength(p[n:])
				if !complete && (n > 0 || !final) {
					return n, "", nil
				}
				h.dropping = relay.IsEmptyRequiredHeader(p[n : n+length])
			case lineResults:
				// The value may be folded over several lines. A field that exceeds the buffer is judged by its
				// beginning.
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
		if h.inReceived && len(h.byClause) > 0 {
			h.scanReceived(line)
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

// scanReceived updates ownHops for one line of a Received header.
func (h *headerScanner) scanReceived(line []byte) {
	if bytes.Contains(line, h.byClause) && len(h.ownHops) < maxOwnHops {
		h.ownHops = append(h.ownHops, "")
		h.inOwnHop = true
	}
	_, rest, _ := bytes.Cut(line, []byte("for <"))
	if to, _, found := bytes.Cut(rest, []byte(">")); found && h.inOwnHop {
		h.ownHops[len(h.ownHops)-1] = mail.Address(to)
	}
}

// passesFor returns how often the message has passed through this server for the sole recipient to.
func (h *headerScanner) passesFor(to mail.Address) (n int) {
	for _, earlier := range h.ownHops {
		if strings.EqualFold(string(earlier), string(to)) {
			n++
		}
	}
	return n
}

// lineKind classifies a line in the header section.
type lineKind uint8

const (
	lineIncomplete lineKind = iota // more data is needed
	lineField                      // any other field, or a continuation line
	lineReceived                   // a Received field
	lineBlank                      // the empty line that ends the header
	lineBody                       // body text without a preceding empty line
	lineMboxFrom                   // an mbox "From " separator
	lineResults                    // Authentication-Results or the filter summary
	lineBcc                        // Bcc or Resent-Bcc in a customer's message
	lineRequired                   // a required header in a customer's message; removed if empty
)

// fieldLength returns the length of the header field at the start of p, including continuation lines. complete is
// false if the field may continue past p.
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

// isResultsHeader reports whether this server records its check results in headers with this name.
func isResultsHeader(name []byte) bool {
	return bytes.EqualFold(name, []byte("Authentication-Results")) || bytes.EqualFold(name, []byte(policy.SummaryHeader))
}

// classify determines the kind of a possibly partial line, given without its line ending.
func (h *headerScanner) classify(line []byte, hasEOL bool) lineKind {
	switch {
	case len(line) == 0 && hasEOL:
		return lineBlank
	case len(line) == 0:
		return lineIncomplete
	case line[0] == ' ' || line[0] == '\t':
		if h.lines == 0 { // it would continue this server's Received header
			return lineBody
		}
		return lineField
	case h.lines == 0 && bytes.HasPrefix(bytes.TrimLeft(line, ">"), []byte("From ")):
		return lineMboxFrom
	}
	name, _, colon := bytes.Cut(line, []byte{':'})
	// White space is allowed before the colon (RFC 5322 section 4.5), but not within the name.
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
