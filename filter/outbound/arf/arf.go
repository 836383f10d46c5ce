// Package arf reads feedback reports in the Abuse Reporting Format (RFC 5965), and those of Microsoft's Junk Mail
// Reporting Program (JMRP), which attach the reported message without a machine-readable part.
package arf

import (
	"bufio"
	"io"
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// Report is what a feedback report says about a message. Nothing in it is authenticated.
type Report struct {
	Header   mimeparse.Header // of the report itself
	Type     string           // the Feedback-Type in lower case; empty if the message is not a report
	Original mimeparse.Header // of the reported message; nil if the report omits it
}

// IsComplaint reports whether the recipient objects to the message. That excludes the types not-spam (RFC 6430),
// auth-failure (RFC 6591) and other.
func (r *Report) IsComplaint() bool {
	return r.Type == "abuse" || r.Type == "fraud" || r.Type == "virus"
}

// originalTypes are the media types of a reported message or its header. The last two are not registered.
var originalTypes = []string{"message/rfc822", "text/rfc822-headers", "message/global", "message/global-headers", "message/rfc822-headers", "text/rfc822"}

// Read parses a message as a report. It ignores the parts of the reported message, which that message's sender has
// chosen. Any error comes from r.
func Read(r io.Reader) (Report, error) {
	m := mimeparse.Open(r, mimeparse.Primary)
	report := Report{Header: m.Header}
	var hasFeedback, hasOriginal bool
	for p := m.Next(); p != nil && !(hasFeedback && hasOriginal); p = m.Next() {
		switch {
		case p.Type == "message/feedback-report" && !hasFeedback:
			hasFeedback, report.Type = true, firstToken(readHeader(p).Get("Feedback-Type"))
		case slices.Contains(originalTypes, p.Type) && !hasOriginal:
			hasOriginal, report.Original = true, readHeader(p)
		case p.Kind == mimeparse.NestedMessage:
			readHeader(p) // skips its parts
		}
	}
	if !hasFeedback && hasOriginal && report.isJMRP() {
		report.Type = "abuse"
	}
	return report, m.Err()
}

func (r *Report) isJMRP() bool {
	return r.Original.Get("X-HmXmrOriginalRecipient") != "" ||
		strings.HasPrefix(strings.ToLower(r.Header.Decoded("Subject")), "complaint about message from")
}

// readHeader returns the header fields at the start of a part's content. It skips leading empty lines.
func readHeader(p *mimeparse.Part) mimeparse.Header {
	r := bufio.NewReader(p.Source())
	for {
		if c, err := r.ReadByte(); err != nil {
			return nil
		} else if c != '\r' && c != '\n' {
			r.UnreadByte()
			return mimeparse.Open(r, mimeparse.Primary).Header
		}
	}
}

// firstToken returns a field value in lower case, without a trailing comment or parameter.
func firstToken(value string) string {
	if i := strings.IndexAny(value, " \t(;"); i >= 0 {
		value = value[:i]
	}
	return strings.ToLower(value)
}
