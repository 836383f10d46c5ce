package mimeparse

import (
	"bytes"
	"io"
	"slices"
	"strings"
)

// Kind is the role of a part in the MIME structure.
type Kind int

// The kinds. Only Leaf and Outside have content of their own.
const (
	Leaf          Kind = iota
	Multipart          // its parts follow, one level deeper
	NestedMessage      // an attached message; its parts follow, one level deeper
	Outside            // a multipart's preamble or epilogue, which most mail clients do not show
)

// Part is a MIME part and a reader of its decoded content. It can be read until the next call of Message.Next.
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
	boundary          string  // multipart boundary, prefixed with --
	encodedMultipart  bool    // a multipart that must be decoded before parsing

	content      *stream // ownStream, or the stream of the text in which the part is embedded
	ownStream    stream
	offset       int64  // where the part begins in content
	pending      []byte // decoded and not yet read
	decodedBytes int64
	started      bool
	ended        bool

	scanEmbedded bool          // search this text for embedded files
	malformed    bool          // unstructured content that no mail client can show as intended
	nextFile     fileMarker    // the embedded file that follows this text
	file         *embeddedFile // set if this part is an embedded file
}

var _ io.Reader = (*Part)(nil)

// beginPart creates the Part for a header that has just been read.
func (m *Message) beginPart(h Header) *Part {
	p := &Part{m: m, Header: h, Depth: m.depth + len(m.src.boundaries)}
	m.part = p
	m.shared.parts++
	var conflicting bool
	value, conflicting := m.singleField(h, "Content-Type")
	if conflicting {
		m.shared.anomalies |= ConflictingTypes
	}
	if n := len(m.src.boundaries); value == "" && n > 0 && m.src.boundaries[n-1].digest {
		value = "message/rfc822" // RFC 2046 section 5.1.5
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

// open sets up the part's content stream.
func (p *Part) open() {
	encoding, anomalies := parseTransferEncoding(p.Encoding)
	p.m.shared.anomalies |= anomalies
	p.ownStream = stream{m: p.m, encoding: encoding, bol: true, base64: base64Decoder{mode: p.m.mode}}
	p.content = &p.ownStream
	p.scanEmbedded = p.Type == "text/plain" && (p.m.KeepWhole == nil || !p.m.KeepWhole(p)) || encoding == encodingUU
}

// singleField returns the value of a field that should occur only once: the first value in Primary mode, the last
// in Alternate mode.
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

// initKind determines whether the part contains other parts, and sets p.Kind.
func (p *Part) initKind() {
	m := p.m
	isMultipart := strings.HasPrefix(p.Type, "multipart/")
	isMessage := p.Type == "message/rfc822" || p.Type == "message/global" || p.Type == "message/news"
	m.shared.hasReport = m.shared.hasReport || p.Type == "multipart/report"
	// Some servers label the truncated original in a bounce as partial. Without parameters it cannot be reassembled
	// (RFC 2046 section 5.2.2), so there is no rest.
	isMessage = isMessage || p.Type == "message/partial" && m.shared.hasReport && len(p.typeParams) == 0
	switch {
	case p.Type == "message/partial" && !isMessage:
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

// initMultipart determines the multipart's boundary. If there is none, the content is returned unparsed and
// searched for embedded files.
func (p *Part) initMultipart() {
	m := p.m
	delim, conflicting := paramValue(p.typeParams, "boundary", m.mode)
	if conflicting {
		m.shared.anomalies |= ConflictingBoundaries
	}
	delim = strings.TrimRight(delim, " \t") // delimiter lines are trimmed in the same way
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
	m.src.boundaries = append(m.src.boundaries, p.newBoundary())
	m.betweenParts = true
}

func (p *Part) newBoundary() boundary {
	return boundary{line: p.boundary, digest: p.Type == "multipart/digest"}
}

// Read reads the decoded content. Multipart and NestedMessage parts have none.
func (p *Part) Read(b []byte) (int, error) {
	if p.Kind == Multipart || p.Kind == NestedMessage {
		return 0, io.EOF
	}
	return contentReader{p}.Read(b)
}

// Source returns a reader of the decoded content, which for a NestedMessage is the whole attached message. Once it
// has been read from, Message.Next skips the parts of that message. It must not be used for a Multipart.
func (p *Part) Source() io.Reader { return contentReader{p} }

// Param returns a parameter of the Content-Type field, or "" if there is none.
func (p *Part) Param(key string) string {
	value, _ := paramValue(p.typeParams, key, p.m.mode)
	return value
}

// contentReader reads the content of a part of any Kind.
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

// readChunk returns the next chunk of decoded content, or nil at the end.
func (p *Part) readChunk() []byte {
	b := p.decodeChunk()
	p.decodedBytes += int64(len(b))
	return b
}

// Peek returns up to n bytes of content without consuming them. They are valid until the next call of any method.
func (p *Part) Peek(n int) []byte {
	if p.Kind == Multipart || p.Kind == NestedMessage {
		return nil
	}
	return p.peek(n)
}

// PeekSource is like Peek, but also returns the start of a NestedMessage. Message.Next still returns the parts of
// that message.
func (p *Part) PeekSource(n int) []byte {
	if p.Kind != NestedMessage {
		return p.Peek(n)
	}
	started := p.started
	head := p.peek(n)
	p.started = started
	return head
}

func (p *Part) peek(n int) []byte {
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

// takeChunk is like readChunk, but first returns any pending bytes.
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

// skip discards the rest of the part's content.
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

// Names returns the distinct file names under which a mail client might save the part, the most likely first. They
// come from Content-Disposition and Content-Type, in both decoded and raw form.
func (p *Part) Names() []string {
	if p.file != nil {
		if p.file.name == "" {
			return nil
		}
		return slices.Compact([]string{DecodeWords(p.file.name), p.file.name})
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
		extended := extendedParamValue(candidate.params, candidate.key)
		add(DecodeWords(extended)) // some programs split encoded words over RFC 2231 continuations
		add(extended)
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

// IsTNEF reports whether the part is a winmail.dat file, in which Outlook packs attachments.
func (p *Part) IsTNEF() bool {
	return p.Type == "application/ms-tnef" || p.Type == "application/vnd.ms-tnef" ||
		bytes.Equal(p.Peek(4), []byte{0x78, 0x9F, 0x3E, 0x22})
}

// IsText reports whether the part is body text: text/plain or text/html, and not an attachment.
func (p *Part) IsText() bool {
	return p.Kind == Leaf && (p.Type == "text/plain" || p.Type == "text/html") && p.Disposition != "attachment"
}
