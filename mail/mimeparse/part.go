package mimeparse

import (
	"bytes"
	"io"
	"slices"
	"strings"
)

// Kind says how a part belongs to the message.
type Kind int

// The kinds. Only Leaf and Outside have content of their own.
const (
	Leaf          Kind = iota
	Multipart          // its parts follow, one level deeper
	NestedMessage      // a message inside the message: its parts follow, one level deeper
	Outside            // text before, between or behind the parts of a multipart, which most programs do not show
)

// Part is a part of a message, and a reader of its decoded content. It can be read until the
// next call of Next.
type Part struct {
	Kind        Kind
	Depth       int
	Header      Header
	Type        string // media type in lower case, such as text/plain; never empty
	Charset     string // as declared, or empty
	Disposition string // in lower case: attachment, inline, or empty
	Encoding    string // transfer encoding in lower case, or empty

	m                 *Message
	typeParams        []param // of Content-Type
	dispositionParams []param // of Content-Disposition
	boundary          string  // of a multipart, with -- before it
	encodedMultipart  bool    // a multipart that is to be decoded

	content      *stream // own, or that of the text in which this part stands
	ownStream    stream
	offset       int64  // where the part begins in content
	pending      []byte // decoded and not yet read
	decodedBytes int64  // bytes that were decoded
	started      bool
	ended        bool

	scanEmbedded bool          // files may stand in this text
	malformed    bool          // this is what no program can read as it was meant
	nextFile     fileMarker    // what follows behind this text
	file         *embeddedFile // this part stands in a text
}

var _ io.Reader = (*Part)(nil)

// beginPart makes the part of a header that has just been read.
func (m *Message) beginPart(h Header) *Part {
	p := &Part{m: m, Header: h, Depth: m.depth + len(m.src.boundaries)}
	m.part = p
	m.shared.parts++
	var conflicting bool
	value, conflicting := m.singleField(h, "Content-Type")
	if conflicting {
		m.shared.anomalies |= ConflictingTypes
	}
	p.Type, p.typeParams = parseParams(value)
	p.Type = mediaType(p.Type, value)
	p.Charset, _ = paramValue(p.typeParams, "charset", m.mode)
	p.Charset, _, _ = strings.Cut(p.Charset, " ") // a comment may follow
	if value := h.Get("Content-Disposition"); value != "" {
		p.Disposition, p.dispositionParams = parseParams(value)
	}
	value, conflicting = m.singleField(h, "Content-Transfer-Encoding")
	if conflicting {
		m.shared.anomalies |= ConflictingEncodings
	}
	if value != "" {
		p.Encoding, _ = parseParams(value)
	}
	p.open()
	p.initKind()
	return p
}

// open makes the reader of the content.
func (p *Part) open() {
	encoding, anomalies := parseTransferEncoding(p.Encoding)
	p.m.shared.anomalies |= anomalies
	p.ownStream = stream{m: p.m, encoding: encoding, bol: true, base64: base64Decoder{mode: p.m.mode}}
	p.content = &p.ownStream
	p.scanEmbedded = p.Type == "text/plain" || encoding == encodingUU
}

// singleField returns the value of a field that should stand there once.
func (m *Message) singleField(h Header, name string) (value string, conflicting bool) {
	found := false
	for i := range h {
		if len(h[i].Name) != len(name) || !strings.EqualFold(h[i].Name, name) {
			continue
		}
		if found && h[i].Value != value {
			conflicting = true
		}
		if !found || m.mode == Alternate {
			value = h[i].Value
		}
		found = true
	}
	return value, conflicting
}

// initKind decides whether other parts are inside.
func (p *Part) initKind() {
	m := p.m
	isMultipart := strings.HasPrefix(p.Type, "multipart/")
	isMessage := p.Type == "message/rfc822" || p.Type == "message/global" || p.Type == "message/news"
	switch {
	case p.Type == "message/partial":
		m.shared.anomalies |= PartialMessage
	case !isMultipart && !isMessage:
	case p.Depth >= MaxDepth:
		m.shared.anomalies |= TooDeep
	case m.shared.parts >= MaxParts:
		m.shared.anomalies |= TooManyParts
	case isMessage:
		p.Kind = NestedMessage
	default:
		p.initMultipart()
	}
}

// initMultipart looks for the boundary. Without one the content is given as it is, and files
// in it are found.
func (p *Part) initMultipart() {
	m := p.m
	delim, conflicting := paramValue(p.typeParams, "boundary", m.mode)
	if conflicting {
		m.shared.anomalies |= ConflictingBoundaries
	}
	delim = strings.TrimRight(delim, " \t") // as it is from the lines
	if len(delim) > MaxBoundary {
		m.shared.anomalies |= LongBoundary
		delim = ""
	}
	if delim == "" {
		m.shared.anomalies |= NoBoundary
	}
	if delim == "" || m.mode == Alternate {
		if guess := m.src.guessBoundary(delim); guess != "" {
			delim = guess
		}
	}
	if delim == "" {
		p.scanEmbedded, p.malformed = true, true
		return
	}
	p.Kind = Multipart
	p.boundary = "--" + delim
	if p.content.encoding != encodingIdentity { // forbidden by RFC 2045 section 6.4
		m.shared.anomalies |= EncodedMultipart
		if m.mode == Alternate {
			p.encodedMultipart = true
			return
		}
	}
	m.src.boundaries = append(m.src.boundaries, boundary{line: p.boundary})
	m.betweenParts = true
}

// Read gives the decoded content, and io.EOF at its end.
func (p *Part) Read(b []byte) (int, error) {
	if p.Kind == Multipart || p.Kind == NestedMessage {
		return 0, io.EOF
	}
	return contentReader{p}.Read(b)
}

// contentReader reads a part, whatever its kind.
type contentReader struct{ p *Part }

func (c contentReader) Read(b []byte) (int, error) {
	p := c.p
	if len(b) == 0 {
		return 0, nil
	}
	if len(p.pending) == 0 {
		if p.pending = p.readChunk(); len(p.pending) == 0 {
			return 0, io.EOF
		}
	}
	n := copy(b, p.pending)
	p.pending = p.pending[n:]
	return n, nil
}

// readChunk gives the next piece of the content; empty: there is none.
func (p *Part) readChunk() []byte {
	b := p.decodeChunk()
	p.decodedBytes += int64(len(b))
	return b
}

// Peek returns the first n bytes of what Read gives next, or as many as there are. They are
// valid until the next call of any method.
func (p *Part) Peek(n int) []byte {
	if p.Kind == Multipart || p.Kind == NestedMessage {
		return nil
	}
	if len(p.pending) == 0 {
		p.pending = p.readChunk()
	}
	for copied := false; len(p.pending) < n; copied = true {
		if !copied {
			p.pending = append(make([]byte, 0, n), p.pending...)
		}
		chunk := p.readChunk()
		if chunk == nil {
			break
		}
		p.pending = append(p.pending, chunk...)
	}
	return p.pending[:min(n, len(p.pending))]
}

// takeChunk returns what next would, and before it what was read and not yet given.
func (p *Part) takeChunk() []byte {
	if data := p.pending; len(data) > 0 {
		p.pending = nil
		return data
	}
	return p.readChunk()
}

// decodeChunk returns the next decoded bytes, and nil at the end. They are valid until the next call.
func (p *Part) decodeChunk() []byte {
	p.started = true
	for !p.ended {
		data := p.content.next()
		switch {
		case data == nil:
			p.ended = true
		case p.file != nil:
			data = p.decodeEmbedded(data)
		case p.scanEmbedded:
			data = p.findEmbeddedFile(data)
		}
		if len(data) > 0 {
			return data
		}
	}
	return nil
}

// skip leaves the part behind.
func (p *Part) skip() {
	if p.Kind == Multipart && !p.encodedMultipart {
		return
	}
	if p.scanEmbedded || p.file != nil {
		for p.readChunk() != nil {
		}
		return
	}
	p.content.skip()
	p.ended = true
}

// Names returns all names under which a program may save the part, without doubles: of
// Content-Disposition and Content-Type, decoded and as they stand there. The most likely one
// is the first.
func (p *Part) Names() []string {
	if p.file != nil {
		if p.file.name == "" {
			return nil
		}
		return []string{p.file.name}
	}
	if len(p.dispositionParams) == 0 && len(p.typeParams) == 0 {
		return nil
	}
	var names []string
	add := func(name string) {
		if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for _, candidate := range []struct {
		params []param
		key    string
	}{{p.dispositionParams, "filename"}, {p.typeParams, "name"}, {p.dispositionParams, "name"}, {p.typeParams, "filename"}, {p.typeParams, "file"}} {
		add(extendedParamValue(candidate.params, candidate.key))
		for _, param := range candidate.params {
			if strings.EqualFold(param.key, candidate.key) {
				add(DecodeWords(param.value))
				add(param.value)
				add(DecodeWords(param.altValue))
			}
		}
	}
	return names
}

// IsTNEF says whether the part is a winmail.dat, in which Outlook packs attachments.
func (p *Part) IsTNEF() bool {
	return p.Type == "application/ms-tnef" || p.Type == "application/vnd.ms-tnef" ||
		bytes.Equal(p.Peek(4), []byte{0x78, 0x9F, 0x3E, 0x22})
}

// IsText says that people read the part: text/plain or text/html that is no attachment.
func (p *Part) IsText() bool {
	return p.Kind == Leaf && (p.Type == "text/plain" || p.Type == "text/html") && p.Disposition != "attachment"
}
