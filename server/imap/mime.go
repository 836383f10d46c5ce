package imap

import (
	"bufio"
	"bytes"
	"io"
	"mime"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail/mimeparse"
)

// Limits on the parsed MIME structure. Content beyond them remains available as data of the enclosing part.
const (
	maxDepth       = 30        // levels of nested parts
	maxParts       = 1000      // total across all levels
	maxFieldBytes  = 32 << 10  // bytes retained per header field name in a part
	maxHeaderBytes = 512 << 10 // bytes retained of all header fields in all parts
)

// part holds the offsets and metadata of a message or MIME part. IMAP needs offsets into the stored bytes, which
// mail/mimeparse does not provide. go-imap's parser buffers the whole message and fails on malformed input.
type part struct {
	start, bodyStart, end int64
	lines                 int64            // number of body lines
	header                mimeparse.Header // only the fields needed for ENVELOPE and BODYSTRUCTURE

	mediaType, subtype string // in lower case
	params             params
	parts              []*part // children of a multipart, which has at least one
	inner              *part   // the message inside a message/rfc822 part
}

// scanner parses the MIME structure of a message in one pass, line by line.
type scanner struct {
	r       *bufio.Reader
	err     error
	line    []byte // the current line, or a fragment of a long one; empty at EOF
	midLine bool   // line continues the previous fragment
	offset  int64  // offset of line in the message
	lines   int64  // number of complete lines before line
	eolLen  int64  // length of the most recent line ending
	afterCR bool   // the previous fragment ended in CR

	boundaries  []string // boundaries of the enclosing multiparts, outermost first
	parts       int
	headerBytes int
	fieldBytes  map[string]int // bytes retained of the current header section, by field name
}

// scan parses a message's header and, if withParts is set, its MIME structure. It returns only read errors;
// malformed content is not an error.
func scan(r io.Reader, withParts bool) (*part, error) {
	return newScanner(r).scan(withParts)
}

func newScanner(r io.Reader) *scanner {
	return &scanner{r: bufio.NewReader(r), fieldBytes: map[string]int{}}
}

func (s *scanner) scan(withParts bool) (*part, error) {
	s.advance()
	root := s.readHeader()
	if withParts {
		s.readBody(root, 0, "text/plain")
	}
	if s.err == io.EOF {
		return root, nil
	}
	return root, s.err
}

func (s *scanner) advance() {
	if n := len(s.line); n > 0 {
		if s.midLine = s.line[n-1] != '\n'; !s.midLine {
			s.lines, s.eolLen = s.lines+1, 1
			if n > 1 && s.line[n-2] == '\r' || n == 1 && s.afterCR {
				s.eolLen = 2
			}
		}
		s.offset, s.afterCR = s.offset+int64(n), s.line[n-1] == '\r'
	}
	if s.line = nil; s.err == nil {
		if s.line, s.err = s.r.ReadSlice('\n'); s.err == bufio.ErrBufferFull {
			s.err = nil
		}
	}
}

// delimiter returns the nesting level of the multipart whose boundary is on the current line, or -1 if there is
// none. last reports a closing delimiter.
func (s *scanner) delimiter() (level int, last bool) {
	if s.midLine || !bytes.HasPrefix(s.line, []byte("--")) {
		return -1, false
	}
	line := bytes.TrimRight(s.line[2:], " \t\r\n")
	closed := -1 // text after a closing delimiter is ignored, unless the line is another multipart's delimiter
	for level, b := range slices.Backward(s.boundaries) {
		if len(line) >= len(b) && string(line[:len(b)]) == b {
			rest := line[len(b):]
			if last := string(rest) == "--"; last || len(rest) == 0 && s.parts < maxParts {
				return level, last
			}
			if closed < 0 && bytes.HasPrefix(rest, []byte("--")) {
				closed = level
			}
		}
	}
	return closed, closed >= 0
}

// inPart reports whether the line still belongs to the part that is being read.
func (s *scanner) inPart() bool {
	level, _ := s.delimiter()
	return len(s.line) > 0 && level < 0
}

func (s *scanner) skipPart() {
	for s.inPart() {
		s.advance()
	}
}

func isBlankLine(line []byte) bool    { return string(line) == "\r\n" || string(line) == "\n" }
func isContinuation(line []byte) bool { return line[0] == ' ' || line[0] == '\t' }

// readHeader reads a header section and returns the part that it starts.
func (s *scanner) readHeader() *part {
	p := &part{start: s.offset}
	s.parts++
	clear(s.fieldBytes)
	for s.inPart() {
		if isBlankLine(s.line) {
			s.advance()
			break
		}
		s.readField(p)
	}
	p.bodyStart = s.offset
	return p
}

// readField reads a header field with its continuation lines. It adds the field to p if IMAP reports it and it is
// the first with that name, or lists further addresses.
func (s *scanner) readField(p *part) {
	before, rest, _ := bytes.Cut(s.line, []byte(":"))
	name := strings.ToLower(string(bytes.TrimRight(before, " \t")))
	retained, repeated := s.fieldBytes[name]
	keep := isAddressHeader(name) || isReportedHeader(name) && !repeated
	var value []byte
	for {
		if keep {
			rest = bytes.TrimRight(rest, "\r\n")
			rest = rest[:min(len(rest), maxFieldBytes-retained-len(value), maxHeaderBytes-s.headerBytes)]
			value, s.headerBytes = append(value, rest...), s.headerBytes+len(rest)
		}
		if s.advance(); len(s.line) == 0 || !s.midLine && !isContinuation(s.line) {
			break
		}
		rest = s.line
	}
	if keep && (!repeated || len(value) > 0) {
		s.fieldBytes[name] += len(value)
		p.header = append(p.header, mimeparse.Field{Name: name, Value: string(bytes.Trim(value, " \t"))})
	}
}

func isReportedHeader(name string) bool {
	switch name {
	case "date", "subject", "in-reply-to", "message-id", "content-type", "content-id",
		"content-description", "content-transfer-encoding", "content-disposition", "content-language", "content-location", "content-md5":
		return true
	}
	return isAddressHeader(name)
}

func isAddressHeader(name string) bool {
	return name == "from" || name == "sender" || name == "reply-to" || name == "to" || name == "cc" || name == "bcc"
}

// readBody reads the body of p, including nested parts. defaultType applies if p has no valid Content-Type.
func (s *scanner) readBody(p *part, depth int, defaultType string) {
	first := s.lines
	media, params := parseParams(p.header.Get("content-type"))
	if i := strings.IndexAny(media, `<>@,:\[]?=`); i >= 0 { // not allowed in a token (RFC 2045 section 5.1)
		media = media[:i]
	}
	if kind, subtype, _ := strings.Cut(media, "/"); kind == "" || subtype == "" {
		media = defaultType
	}
	p.mediaType, p.subtype, _ = strings.Cut(media, "/")
	p.params = params
	canDescend := depth < maxDepth && s.parts < maxParts
	switch encoding := p.encoding(); {
	case p.mediaType == "multipart":
		if canDescend {
			s.readMultipart(p, depth)
		}
		if len(p.parts) == 0 { // IMAP cannot describe an empty multipart; as text, its content stays visible
			p.mediaType, p.subtype, p.params = "text", "plain", nil
		}
	case media != "message/rfc822":
	case canDescend && encoding != "base64" && encoding != "quoted-printable":
		p.inner = s.readHeader()
		s.readBody(p.inner, depth+1, "text/plain")
	default: // for message/rfc822, clients would expect an envelope
		p.mediaType, p.subtype = "application", "octet-stream"
	}
	s.skipPart()
	p.end, p.lines = s.offset, s.lines-first
	if len(s.line) > 0 { // the last line ending belongs to the delimiter (RFC 2046 section 5.1.1)
		p.end, p.lines = max(p.end-s.eolLen, p.start), max(p.lines-1, 0)
		p.bodyStart = min(p.bodyStart, p.end)
	}
}

func (s *scanner) readMultipart(p *part, depth int) {
	boundary, defaultType := p.params.get("boundary"), "text/plain"
	if boundary == "" { // it may be percent-encoded (RFC 2231)
		_, params, _ := mime.ParseMediaType(p.header.Get("content-type"))
		boundary = params["boundary"]
	}
	if boundary = strings.TrimRight(boundary, " \t"); boundary == "" {
		return
	}
	if p.subtype == "digest" {
		defaultType = "message/rfc822"
	}
	ownLevel := len(s.boundaries)
	s.boundaries = append(s.boundaries, boundary)
	for s.skipPart(); ; {
		level, last := s.delimiter()
		if level != ownLevel {
			break
		}
		if s.advance(); last {
			break
		}
		for s.midLine && len(s.line) > 0 {
			s.advance()
		}
		child := s.readHeader()
		s.readBody(child, depth+1, defaultType)
		p.parts = append(p.parts, child)
	}
	s.boundaries = s.boundaries[:ownLevel]
}

func (p *part) encoding() string {
	encoding, _ := parseParams(p.header.Get("content-transfer-encoding"))
	return encoding
}

// section returns the byte range of a body section of the message p. The range is empty if the section does not
// exist.
func (p *part) section(path []int, specifier imap.PartSpecifier) (from, to int64) {
	for i, n := range path {
		isMessage := i == 0 // a non-multipart message is its own part 1
		if i > 0 && p.inner != nil {
			p, isMessage = p.inner, true
		}
		switch {
		case n >= 1 && n <= len(p.parts):
			p = p.parts[n-1]
		case n != 1 || !isMessage:
			return 0, 0
		}
	}
	if len(path) > 0 && (specifier == imap.PartSpecifierHeader || specifier == imap.PartSpecifierText) {
		if p = p.inner; p == nil {
			return 0, 0
		}
	}
	if specifier == imap.PartSpecifierHeader || specifier == imap.PartSpecifierMIME {
		return p.start, p.bodyStart
	}
	return p.bodyStart, p.end
}
