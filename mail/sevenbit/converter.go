package sevenbit

import (
	"bytes"
	"encoding/base64"
	"io"
	"mime/quotedprintable"
)

// converter gives a message as its plan says.
type converter struct {
	*walker
	plan *Plan
	out  bytes.Buffer
	err  error

	folder folder

	labelled bool    // the header has said how the part is encoded
	text     encoder // of the part; nil: none of its content has come
	eol      []byte  // a line end that belongs to the next boundary, if one follows (RFC 2046 section 5.1.1)
	keep     [2]byte // what eol holds
}

func (c *converter) Read(p []byte) (int, error) {
	for c.out.Len() == 0 && c.err == nil {
		c.err = c.step()
	}
	if c.out.Len() > 0 {
		return c.out.Read(p)
	}
	return 0, c.err
}

func (c *converter) step() error {
	e, err := c.next()
	if err != nil {
		if err == io.EOF {
			c.finish(true)
		}
		return err
	}
	switch e.kind {
	case field:
		c.field(e)
	case headerEnd:
		c.headerEnd()
		c.out.Write(e.data)
	case content:
		c.newline()
		c.encoder().write(e.data)
	case lineEnd:
		c.eol = c.keep[:copy(c.keep[:], e.data)]
	case boundary:
		c.finish(false)
		c.labelled = false
		c.out.Write(e.data)
	}
	return nil
}

// treatment is what is done with the part that the last event belongs to.
func (c *converter) treatment() treatment {
	if c.part < len(c.plan.parts) {
		return c.plan.parts[c.part]
	}
	return asItIs
}

// label is the Content-Transfer-Encoding that a part gets; "": it keeps its own.
func (t treatment) label() string {
	switch t & how {
	case relabel:
		return "7bit"
	case quoted:
		return "quoted-printable"
	case based:
		return "base64"
	}
	return ""
}

func (c *converter) field(e event) {
	label := c.treatment().label()
	if label == "" || e.long || !isNamed(e.data, "content-transfer-encoding") {
		data := e.data
		if !c.plan.eight && !c.sealed() {
			data = asciiField(e)
		}
		if c.plan.fold {
			c.folder.out = &c.out
			c.folder.write(data)
			return
		}
		c.out.Write(data)
		return
	}
	if !c.labelled {
		c.out.WriteString("Content-Transfer-Encoding: " + label + "\r\n")
	}
	c.labelled = true
}

// headerEnd adds what the header lacks.
func (c *converter) headerEnd() {
	t := c.treatment()
	if t&unnamed != 0 {
		c.out.WriteString("MIME-Version: 1.0\r\n")
	}
	if t&named != 0 {
		c.out.WriteString("Content-Type: text/plain; charset=utf-8\r\n")
	}
	if label := t.label(); label != "" && !c.labelled {
		c.out.WriteString("Content-Transfer-Encoding: " + label + "\r\n")
	}
	c.labelled = false
}

func (c *converter) newline() {
	if c.eol != nil {
		c.encoder().newline(c.eol)
		c.eol = nil
	}
}

// finish ends the content of a part; last: the message ends, and no boundary follows.
func (c *converter) finish(last bool) {
	if last {
		c.newline()
	}
	if c.text != nil {
		c.text.finish()
		if _, ok := c.text.(*baser); ok && last {
			c.out.WriteString("\r\n")
		}
	}
	c.out.Write(c.eol)
	c.text, c.eol = nil, nil
}

func (c *converter) encoder() encoder {
	if c.text != nil {
		return c.text
	}
	t := c.treatment() & how
	eight := func(how func(byte) string) passer {
		if c.plan.eight || c.sealed() {
			how = nil
		}
		return passer{&c.out, how}
	}
	switch {
	case c.kind != leaf: // before the first and after the last part, where nobody looks
		c.text = &wrapper{passer: eight(func(byte) string { return "?" })}
	case t == quoted:
		c.text = &quoter{&c.out, quotedprintable.NewWriter(&c.out)}
	case t == based:
		c.text = newBaser(&c.out)
	case t == escaped:
		c.text = &wrapper{passer: eight(func(b byte) string { return string([]byte{'=', hex[b>>4], hex[b&15]}) }), soft: "="}
	case t == cleaned:
		c.text = &wrapper{passer: eight(func(byte) string { return "" })}
	default:
		c.text = &passer{out: &c.out}
	}
	return c.text
}

const hex = "0123456789ABCDEF"

// encoder writes the content of one part.
type encoder interface {
	write(text []byte) // without line ends
	newline(eol []byte)
	finish()
}

// passer writes everything as it is, but for octets above 127.
type passer struct {
	out   *bytes.Buffer
	eight func(byte) string // nil: these, too
}

func (p *passer) write(text []byte) {
	if p.eight == nil || isASCII(text) {
		p.out.Write(text)
		return
	}
	for _, b := range text {
		if b < 0x80 {
			p.out.WriteByte(b)
		} else {
			p.out.WriteString(p.eight(b))
		}
	}
}

func (p *passer) newline(eol []byte) { p.out.Write(eol) }
func (p *passer) finish()            {}

// quoter writes quoted-printable, each line by itself.
type quoter struct {
	out  *bytes.Buffer
	line *quotedprintable.Writer
}

func (q *quoter) write(text []byte) {
	q.line.Binary = true // a single CR or LF is text, too
	q.line.Write(text)
}

func (q *quoter) newline([]byte) {
	q.line.Close()
	q.out.WriteString("\r\n")
	q.line = quotedprintable.NewWriter(q.out)
}

func (q *quoter) finish() { q.line.Close() }

// baser writes base64 in lines of 76 characters.
type baser struct {
	out     *bytes.Buffer
	at      int
	encoder io.WriteCloser
}

func newBaser(out *bytes.Buffer) *baser {
	b := &baser{out: out}
	b.encoder = base64.NewEncoder(base64.StdEncoding, b)
	return b
}

// Write takes what is encoded.
func (b *baser) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		if b.at == 76 {
			b.out.WriteString("\r\n")
			b.at = 0
		}
		k := min(len(p), 76-b.at)
		b.out.Write(p[:k])
		b.at += k
		p = p[k:]
	}
	return n, nil
}

func (b *baser) write(text []byte)  { b.encoder.Write(text) }
func (b *baser) newline(eol []byte) { b.encoder.Write(eol) }
func (b *baser) finish()            { b.encoder.Close() }

// sealed reports a part whose octets are signed, and stay.
func (c *converter) sealed() bool { return c.signed && !c.plan.breaks }
