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
	Leaf      Kind = iota
	Multipart      // its parts follow, one level deeper
	Inside         // a message inside the message: its parts follow, one level deeper
	Outside        // text before, between or behind the parts of a multipart, which most programs do not show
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

	m        *Message
	ofType   []param // of Content-Type
	ofPlace  []param // of Content-Disposition
	boundary string  // of a multipart, with -- before it
	packed   bool    // a multipart that is to be decoded

	content *stream // own, or that of the text in which this part stands
	own     stream
	offset  int64  // where the part begins in content
	pending []byte // decoded and not yet read
	came    int64  // bytes that were decoded
	started bool
	ended   bool

	searching bool  // files may stand in this text
	broken    bool  // this is what no program can read as it was meant
	found     found // what follows behind this text
	file      *file // this part stands in a text
}

var _ io.Reader = (*Part)(nil)

// begin makes the part of a header that has just been read.
func (m *Message) begin(h Header) *Part {
	p := &Part{m: m, Header: h, Depth: m.depth + len(m.src.open)}
	m.part = p
	m.shared.parts++
	var several bool
	value, several := m.choose(h, "Content-Type")
	if several {
		m.shared.odd |= TwoTypes
	}
	p.Type, p.ofType = parseParams(value)
	p.Type = mediaType(p.Type, value)
	p.Charset, _ = get(p.ofType, "charset", m.how)
	p.Charset, _, _ = strings.Cut(p.Charset, " ") // a comment may follow
	if value := h.Get("Content-Disposition"); value != "" {
		p.Disposition, p.ofPlace = parseParams(value)
	}
	value, several = m.choose(h, "Content-Transfer-Encoding")
	if several {
		m.shared.odd |= TwoEncodings
	}
	if value != "" {
		p.Encoding, _ = parseParams(value)
	}
	p.open()
	p.build()
	return p
}

// open makes the reader of the content.
func (p *Part) open() {
	how, odd := transferOf(p.Encoding)
	p.m.shared.odd |= odd
	p.own = stream{m: p.m, how: how, bol: true, base64: base64Decoder{how: p.m.how}}
	p.content = &p.own
	p.searching = p.Type == "text/plain" || how == inUnix
}

// choose returns the value of a field that should stand there once.
func (m *Message) choose(h Header, name string) (value string, several bool) {
	found := false
	for i := range h {
		if len(h[i].Name) != len(name) || !strings.EqualFold(h[i].Name, name) {
			continue
		}
		if found && h[i].Value != value {
			several = true
		}
		if !found || m.how == Second {
			value = h[i].Value
		}
		found = true
	}
	return value, several
}

// build decides whether other parts are inside.
func (p *Part) build() {
	m := p.m
	isMultipart := strings.HasPrefix(p.Type, "multipart/")
	isMessage := p.Type == "message/rfc822" || p.Type == "message/global" || p.Type == "message/news"
	switch {
	case p.Type == "message/partial":
		m.shared.odd |= Elsewhere
	case !isMultipart && !isMessage:
	case p.Depth >= MaxDepth:
		m.shared.odd |= DeepParts
	case m.shared.parts >= MaxParts:
		m.shared.odd |= ManyParts
	case isMessage:
		p.Kind = Inside
	default:
		p.buildMultipart()
	}
}

// buildMultipart looks for the boundary. Without one the content is given as it is, and files
// in it are found.
func (p *Part) buildMultipart() {
	m := p.m
	text, several := get(p.ofType, "boundary", m.how)
	if several {
		m.shared.odd |= TwoBoundaries
	}
	text = strings.TrimRight(text, " \t") // as it is from the lines
	if len(text) > MaxBoundary {
		m.shared.odd |= LongBoundary
		text = ""
	}
	if text == "" {
		m.shared.odd |= NoBoundary
	}
	if text == "" || m.how == Second {
		if guess := m.src.guess(text); guess != "" {
			text = guess
		}
	}
	if text == "" {
		p.searching, p.broken = true, true
		return
	}
	p.Kind = Multipart
	p.boundary = "--" + text
	if p.content.how != asItIs { // forbidden by RFC 2045 section 6.4
		m.shared.odd |= EncodedMultipart
		if m.how == Second {
			p.packed = true
			return
		}
	}
	m.src.open = append(m.src.open, boundary{line: p.boundary})
	m.outside = true
}

// Read gives the decoded content, and io.EOF at its end.
func (p *Part) Read(b []byte) (int, error) {
	if p.Kind == Multipart || p.Kind == Inside {
		return 0, io.EOF
	}
	return content{p}.Read(b)
}

// content reads a part, whatever its kind.
type content struct{ p *Part }

func (c content) Read(b []byte) (int, error) {
	p := c.p
	if len(b) == 0 {
		return 0, nil
	}
	if len(p.pending) == 0 {
		if p.pending = p.more(); len(p.pending) == 0 {
			return 0, io.EOF
		}
	}
	n := copy(b, p.pending)
	p.pending = p.pending[n:]
	return n, nil
}

// more gives the next piece of the content; empty: there is none.
func (p *Part) more() []byte {
	b := p.next()
	p.came += int64(len(b))
	return b
}

// Peek returns the first n bytes of what Read gives next, or as many as there are. They are
// valid until the next call of any method.
func (p *Part) Peek(n int) []byte {
	if p.Kind == Multipart || p.Kind == Inside {
		return nil
	}
	if len(p.pending) == 0 {
		p.pending = p.more()
	}
	for copied := false; len(p.pending) < n; copied = true {
		if !copied {
			p.pending = append(make([]byte, 0, n), p.pending...)
		}
		piece := p.more()
		if piece == nil {
			break
		}
		p.pending = append(p.pending, piece...)
	}
	return p.pending[:min(n, len(p.pending))]
}

// take returns what next would, and before it what was read and not yet given.
func (p *Part) take() []byte {
	if data := p.pending; len(data) > 0 {
		p.pending = nil
		return data
	}
	return p.more()
}

// next returns the next decoded bytes, and nil at the end. They are valid until the next call.
func (p *Part) next() []byte {
	p.started = true
	for !p.ended {
		data := p.content.next()
		switch {
		case data == nil:
			p.ended = true
		case p.file != nil:
			data = p.unpack(data)
		case p.searching:
			data = p.search(data)
		}
		if len(data) > 0 {
			return data
		}
	}
	return nil
}

// skip leaves the part behind.
func (p *Part) skip() {
	if p.Kind == Multipart && !p.packed {
		return
	}
	if p.searching || p.file != nil {
		for p.more() != nil {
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
	if len(p.ofPlace) == 0 && len(p.ofType) == 0 {
		return nil
	}
	var names []string
	add := func(name string) {
		if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for _, of := range []struct {
		params []param
		key    string
	}{{p.ofPlace, "filename"}, {p.ofType, "name"}, {p.ofPlace, "name"}, {p.ofType, "filename"}, {p.ofType, "file"}} {
		add(joined(of.params, of.key))
		for _, param := range of.params {
			if strings.EqualFold(param.key, of.key) {
				add(DecodeWords(param.value))
				add(param.value)
				add(DecodeWords(param.other))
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
