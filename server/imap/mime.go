package imap

import (
	"bufio"
	"bytes"
	"io"
	"maps"
	"mime"
	"strings"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail/mimeparse"
)

// Bounds of a message's structure. What is beyond them is still in the text of the part around it.
const (
	maxDepth = 30        // of parts in parts
	maxParts = 1000      // of all levels
	maxField = 32 << 10  // bytes that are kept of one field
	maxKept  = 512 << 10 // and of all fields of all parts
)

// part says where a message, or a part of one, stands in the text. IMAP counts bytes as they are stored,
// which mail/mimeparse does not tell; and the library's own reader holds all of a message, and gives up on a
// broken one.
type part struct {
	start, body, end int64
	lines            int64            // of the body
	header           mimeparse.Header // the fields of envelope and structure

	kind, subtype string // in lower case
	params        map[string]string
	parts         []*part // of a multipart: one at least
	inner         *part   // of a message/rfc822
}

// scanner goes through a text once, line by line.
type scanner struct {
	r     *bufio.Reader
	err   error
	line  []byte // or a piece of a long one; empty at the end
	amid  bool   // it is not the first piece
	at    int64  // where it stands
	lines int64  // that have ended before it
	eol   int64  // bytes by which the last of them has
	cr    bool   // the piece before it ends in CR

	boundaries []string // of the multiparts around it
	parts      int
	kept       int
}

// scan reads a message, or only its header. Its errors are those of r, never about the message.
func scan(r io.Reader, deep bool) (*part, error) {
	s := &scanner{r: bufio.NewReader(r)}
	s.advance()
	root := s.header()
	if deep {
		s.body(root, 0, "text/plain")
	}
	if s.err == io.EOF {
		return root, nil
	}
	return root, s.err
}

func (s *scanner) advance() {
	if n := len(s.line); n > 0 {
		if s.amid = s.line[n-1] != '\n'; !s.amid {
			s.lines, s.eol = s.lines+1, 1
			if n > 1 && s.line[n-2] == '\r' || n == 1 && s.cr {
				s.eol = 2
			}
		}
		s.at, s.cr = s.at+int64(n), s.line[n-1] == '\r'
	}
	if s.line = nil; s.err == nil {
		if s.line, s.err = s.r.ReadSlice('\n'); s.err == bufio.ErrBufferFull {
			s.err = nil
		}
	}
}

// delimiter says of which multipart the line is one, or -1; last: no part follows.
func (s *scanner) delimiter() (level int, last bool) {
	if s.amid || !bytes.HasPrefix(s.line, []byte("--")) {
		return -1, false
	}
	line := bytes.TrimRight(s.line[2:], " \t\r\n")
	for level := len(s.boundaries) - 1; level >= 0; level-- {
		if b := s.boundaries[level]; len(line) >= len(b) && string(line[:len(b)]) == b {
			rest := line[len(b):]
			if last := string(rest) == "--"; last || len(rest) == 0 && s.parts < maxParts {
				return level, last
			}
		}
	}
	return -1, false
}

// within reports whether the line still belongs to the part that is being read.
func (s *scanner) within() bool {
	level, _ := s.delimiter()
	return len(s.line) > 0 && level < 0
}

func (s *scanner) pass() {
	for s.within() {
		s.advance()
	}
}

func isEmpty(line []byte) bool   { return string(line) == "\r\n" || string(line) == "\n" }
func continues(line []byte) bool { return line[0] == ' ' || line[0] == '\t' }

// header begins a part.
func (s *scanner) header() *part {
	p := &part{start: s.at}
	s.parts++
	for s.within() {
		if isEmpty(s.line) {
			s.advance()
			break
		}
		s.field(p)
	}
	p.body = s.at
	return p
}

// field reads one with all its lines, and keeps it if it is the first of a name that IMAP tells of.
func (s *scanner) field(p *part) {
	before, rest, _ := bytes.Cut(s.line, []byte(":"))
	name := strings.ToLower(string(bytes.TrimRight(before, " \t")))
	keep := told(name) && p.header.All(name) == nil
	var value []byte
	for {
		if keep {
			rest = bytes.TrimRight(rest, "\r\n")
			rest = rest[:min(len(rest), maxField-len(value), maxKept-s.kept)]
			value, s.kept = append(value, rest...), s.kept+len(rest)
		}
		if s.advance(); len(s.line) == 0 || !s.amid && !continues(s.line) {
			break
		}
		rest = s.line
	}
	if keep {
		p.header = append(p.header, mimeparse.Field{Name: name, Value: string(bytes.Trim(value, " \t"))})
	}
}

func told(name string) bool {
	switch name {
	case "date", "subject", "from", "sender", "reply-to", "to", "cc", "bcc", "in-reply-to", "message-id", "content-type", "content-id",
		"content-description", "content-transfer-encoding", "content-disposition", "content-language", "content-location":
		return true
	}
	return false
}

// body reads the rest of a part; usual is its type if it names none.
func (s *scanner) body(p *part, depth int, usual string) {
	first := s.lines
	media, params := parameters(p.header.Get("content-type"))
	if kind, subtype, _ := strings.Cut(media, "/"); kind == "" || subtype == "" {
		media = usual
	}
	p.kind, p.subtype, _ = strings.Cut(media, "/")
	p.params = params
	opens := depth < maxDepth && s.parts < maxParts
	switch encoding := p.encoding(); {
	case p.kind == "multipart":
		if opens {
			s.multipart(p, depth)
		}
		if len(p.parts) == 0 { // IMAP has no words for that, and so its text can be seen
			p.kind, p.subtype, p.params = "text", "plain", nil
		}
	case media != "message/rfc822":
	case opens && encoding != "base64" && encoding != "quoted-printable":
		p.inner = s.header()
		s.body(p.inner, depth+1, "text/plain")
	default: // a client would expect its envelope
		p.kind, p.subtype = "application", "octet-stream"
	}
	s.pass()
	p.end, p.lines = s.at, s.lines-first
	if len(s.line) > 0 && p.end > p.body { // the end of the last line is the delimiter's (RFC 2046 section 5.1.1)
		p.end, p.lines = max(p.end-s.eol, p.body), max(p.lines-1, 0)
	}
}

func (s *scanner) multipart(p *part, depth int) {
	boundary, usual := p.params["boundary"], "text/plain"
	if boundary == "" { // in pieces, by RFC 2231
		_, params, _ := mime.ParseMediaType(p.header.Get("content-type"))
		boundary = params["boundary"]
	}
	if boundary = strings.TrimRight(boundary, " \t"); boundary == "" {
		return
	}
	if p.subtype == "digest" {
		usual = "message/rfc822"
	}
	own := len(s.boundaries)
	s.boundaries = append(s.boundaries, boundary)
	for s.pass(); ; {
		level, last := s.delimiter()
		if level != own {
			break
		}
		if s.advance(); last {
			break
		}
		for s.amid && len(s.line) > 0 {
			s.advance()
		}
		child := s.header()
		s.body(child, depth+1, usual)
		p.parts = append(p.parts, child)
	}
	s.boundaries = s.boundaries[:own]
}

func (p *part) encoding() string {
	encoding, _ := parameters(p.header.Get("content-transfer-encoding"))
	return encoding
}

// section says from where to where one of a message is.
func (p *part) section(path []int, what imap.PartSpecifier) (from, to int64) {
	for i, n := range path {
		whole := i == 0 // a message that is no multipart is its own first part
		if i > 0 && p.inner != nil {
			p, whole = p.inner, true
		}
		switch {
		case n >= 1 && n <= len(p.parts):
			p = p.parts[n-1]
		case n != 1 || !whole:
			return 0, 0
		}
	}
	if len(path) > 0 && (what == imap.PartSpecifierHeader || what == imap.PartSpecifierText) {
		if p = p.inner; p == nil {
			return 0, 0
		}
	}
	if what == imap.PartSpecifierHeader || what == imap.PartSpecifierMIME {
		return p.start, p.body
	}
	return p.body, p.end
}

// structure is BODYSTRUCTURE.
func (p *part) structure() imap.BodyStructure {
	var disposition *imap.BodyStructureDisposition
	if value, params := parameters(p.header.Get("content-disposition")); value != "" {
		disposition = &imap.BodyStructureDisposition{Value: value, Params: params}
	}
	language := strings.FieldsFunc(p.header.Get("content-language"), func(r rune) bool { return r == ',' || r <= ' ' })
	location := p.header.Get("content-location")
	if len(p.parts) > 0 {
		b := &imap.BodyStructureMultiPart{Subtype: p.subtype,
			Extended: &imap.BodyStructureMultiPartExt{Params: p.params, Disposition: disposition, Language: language, Location: location}}
		for _, child := range p.parts {
			b.Children = append(b.Children, child.structure())
		}
		return b
	}
	b := &imap.BodyStructureSinglePart{Type: p.kind, Subtype: p.subtype, Params: p.params, ID: p.header.Get("content-id"),
		Description: p.header.Get("content-description"), Encoding: p.encoding(), Size: uint32(p.end - p.body),
		Extended: &imap.BodyStructureSinglePartExt{Disposition: disposition, Language: language, Location: location}}
	switch {
	case p.inner != nil:
		b.MessageRFC822 = &imap.BodyStructureMessageRFC822{Envelope: envelopeOf(p.inner.header), BodyStructure: p.inner.structure(), NumLines: p.lines}
	case p.kind == "text":
		b.Text, b.Params = &imap.BodyStructureText{NumLines: p.lines}, map[string]string{"charset": "us-ascii"}
		maps.Copy(b.Params, p.params)
	}
	return b
}
