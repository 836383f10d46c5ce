// Package listing lets message lists avoid the object store. Before a body is uploaded, a [Summarizer] reduces it to
// its usual header fields and its MIME structure. That summary stays in the replicated state, where [Lookup] finds it.
//
// An answer from a summary equals the answer from the body, byte for byte. Where a summary cannot ensure that, the
// caller must read the body. [OpenHeader], [Header] and [Preview] do so themselves.
package listing

import (
	"io"
	"strings"

	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// Structure holds a message's BODY and BODYSTRUCTURE as IMAP sends them (RFC 3501 section 7.4.2). The zero value means
// that they are unknown.
type Structure struct{ Body, Extended string }

// Summary describes a message as spool.Reader.Open returns it. The methods accept a nil Summary, which knows nothing.
type Summary struct {
	header     string
	omitted    nameSet
	structure  Structure
	preview    string
	hasPreview bool
}

// Lookup returns the summary of a message. It returns nil if there is no usable one, as for a local body.
func Lookup(rd spool.Reader, m *spool.Message) *Summary {
	stored, err := rd.Bodies().Summary(m.Body)
	if err != nil {
		return nil // the body has the same information
	}
	return parse(stored, m)
}

// parse decodes the stored summary of a body, and applies the PrependHeaders and SkipBytes of m.
func parse(stored []byte, m *spool.Message) *Summary {
	r := decode(stored)
	if r == nil {
		return nil
	}
	original, _ := r.header(0)
	s := &Summary{header: original, omitted: r.omitted, structure: r.structure, preview: r.preview, hasPreview: r.hasPreview}
	if m.PrependHeaders == "" {
		return s
	}
	rest, inHeader := r.header(m.SkipBytes)
	s.header = m.PrependHeaders + rest
	after, ok := mimeFields(s.header)
	if !ok || !inHeader {
		return nil
	}
	if before, _ := mimeFields(original); before != after {
		s.structure, s.preview, s.hasPreview = Structure{}, "", false
	}
	return s
}

// Covers reports whether Header contains every field of the message that has one of the names.
func (s *Summary) Covers(names ...string) bool {
	if s == nil {
		return false
	}
	for _, name := range names {
		if !isFieldName(name) || s.omitted.has(name) { // a name with other characters can match by Unicode case folding
			return false
		}
	}
	return true
}

// Header returns some of the message's header fields, verbatim and in order, and the blank line that follows them.
// Only those that s covers are complete.
func (s *Summary) Header() string {
	if s == nil {
		return ""
	}
	return s.header
}

func (s *Summary) parseHeader() mimeparse.Header {
	return mimeparse.Open(strings.NewReader(s.header), mimeparse.Primary).Header
}

// Structure returns the message's structure, and whether it is known.
func (s *Summary) Structure() (Structure, bool) {
	if s == nil {
		return Structure{}, false
	}
	return s.structure, s.structure != Structure{}
}

// OpenHeader is like rd.Open, but the result may lack the header fields that are not named, and all that follows the
// header.
func OpenHeader(rd spool.Reader, m *spool.Message, names ...string) (io.ReadCloser, error) {
	if s := Lookup(rd, m); s.Covers(names...) {
		return io.NopCloser(strings.NewReader(s.header)), nil
	}
	return rd.Open(m)
}

// Header returns a header that has at least the named fields of a message. After an error it holds what could be read.
func Header(rd spool.Reader, m *spool.Message, names ...string) (mimeparse.Header, error) {
	content, err := OpenHeader(rd, m, names...)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	parsed := mimeparse.Open(io.LimitReader(content, maxPeekBytes), mimeparse.Primary)
	return parsed.Header, parsed.Err()
}
