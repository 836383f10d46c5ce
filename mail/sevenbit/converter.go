package sevenbit

import (
	"bytes"
	"encoding/base64"
	"io"
	"mime/quotedprintable"

	"bsmtpd/mail"
)

// converter is a reader that converts a message according to its Plan.
type converter struct {
	*walker
	plan *Plan
	out  bytes.Buffer
	err  error

	folder headerFolder

	wroteEncoding bool    // Content-Transfer-Encoding has been written for this part
	enc           encoder // encoder for the current part; nil until its content starts
	eol           []byte  // pending line ending, which belongs to the boundary if one follows (RFC 2046 section 5.1.1)
	eolBuf        [2]byte // storage for eol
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
			c.finishPart(true)
		}
		return err
	}
	switch e.kind {
	case eventField:
		c.writeField(e)
	case eventHeaderEnd:
		c.finishHeader()
		c.out.Write(e.data)
	case eventContent:
		c.flushEOL()
		c.encoder().write(e.data)
	case eventLineEnd:
		c.eol = c.eolBuf[:copy(c.eolBuf[:], e.data)]
	case eventBoundary:
		c.finishPart(false)
		c.wroteEncoding = false
		c.out.Write(e.data)
	}
	return nil
}

// partAction returns the planned action for the current part.
func (c *converter) partAction() action {
	if c.part < len(c.plan.parts) {
		return c.plan.parts[c.part]
	}
	return unchanged
}

// transferEncoding returns the part's new Content-Transfer-Encoding, or "" if it is unchanged.
func (a action) transferEncoding() string {
	switch a & actionMask {
	case relabel:
		return "7bit"
	case encodeQP:
		return "quoted-printable"
	case encodeBase64:
		return "base64"
	}
	return ""
}

func (c *converter) writeField(e event) {
	encoding := c.partAction().transferEncoding()
	if encoding == "" || e.partial || !hasFieldName(e.data, "content-transfer-encoding") {
		data := e.data
		if !c.plan.allow8Bit && !c.keepsSignedPart() {
			data = encodeField(e)
		}
		if c.plan.fold {
			c.folder.out = &c.out
			c.folder.write(data)
			return
		}
		c.out.Write(data)
		return
	}
	if !c.wroteEncoding {
		c.out.WriteString("Content-Transfer-Encoding: " + encoding + "\r\n")
	}
	c.wroteEncoding = true
}

// finishHeader adds the MIME headers that the converted part needs and lacks.
func (c *converter) finishHeader() {
	act := c.partAction()
	if act&addMIMEVersion != 0 {
		c.out.WriteString("MIME-Version: 1.0\r\n")
	}
	if act&addCharset != 0 {
		c.out.WriteString("Content-Type: text/plain; charset=utf-8\r\n")
	}
	if encoding := act.transferEncoding(); encoding != "" && !c.wroteEncoding {
		c.out.WriteString("Content-Transfer-Encoding: " + encoding + "\r\n")
	}
	c.wroteEncoding = false
}

func (c *converter) flushEOL() {
	if c.eol != nil {
		c.encoder().newline(c.eol)
		c.eol = nil
	}
}

// finishPart ends the content of a part. last is true at the end of the message, where no boundary follows.
func (c *converter) finishPart(last bool) {
	if last {
		c.flushEOL()
	}
	if c.enc != nil {
		c.enc.finish()
		if _, ok := c.enc.(*base64Encoder); ok && last {
			c.out.WriteString("\r\n")
		}
	}
	c.out.Write(c.eol)
	c.enc, c.eol = nil, nil
}

func (c *converter) encoder() encoder {
	if c.enc != nil {
		return c.enc
	}
	act := c.partAction() & actionMask
	newPassthrough := func(replace func(byte) string) passthrough {
		if c.plan.allow8Bit || c.keepsSignedPart() {
			replace = nil
		}
		return passthrough{&c.out, replace}
	}
	switch {
	case c.kind != kindLeaf: // preamble or epilogue, which is not displayed
		c.enc = &lineWrapper{passthrough: newPassthrough(func(byte) string { return "?" })}
	case act == encodeQP:
		c.enc = &qpEncoder{&c.out, quotedprintable.NewWriter(&c.out)}
	case act == encodeBase64:
		c.enc = newBase64Encoder(&c.out)
	case act == repairQP:
		c.enc = &lineWrapper{passthrough: newPassthrough(func(b byte) string { return string([]byte{'=', hexDigits[b>>4], hexDigits[b&15]}) }), softBreak: "="}
	case act == repairBase64:
		c.enc = &lineWrapper{passthrough: newPassthrough(func(byte) string { return "" })}
	default:
		c.enc = &passthrough{out: &c.out}
	}
	return c.enc
}

const hexDigits = "0123456789ABCDEF"

// encoder writes the content of one part.
type encoder interface {
	write(text []byte) // text contains no line endings
	newline(eol []byte)
	finish()
}

// passthrough is an encoder that copies content, optionally replacing octets above 127.
type passthrough struct {
	out         *bytes.Buffer
	replace8Bit func(byte) string // nil to copy 8-bit octets unchanged
}

func (p *passthrough) write(text []byte) {
	if p.replace8Bit == nil || mail.IsASCII(text) {
		p.out.Write(text)
		return
	}
	for _, b := range text {
		if b < 0x80 {
			p.out.WriteByte(b)
		} else {
			p.out.WriteString(p.replace8Bit(b))
		}
	}
}

func (p *passthrough) newline(eol []byte) { p.out.Write(eol) }
func (p *passthrough) finish()            {}

// qpEncoder writes quoted-printable, encoding each line separately.
type qpEncoder struct {
	out  *bytes.Buffer
	line *quotedprintable.Writer
}

func (q *qpEncoder) write(text []byte) {
	q.line.Binary = true // encode a bare CR or LF as content
	q.line.Write(text)
}

func (q *qpEncoder) newline([]byte) {
	q.line.Close()
	q.out.WriteString("\r\n")
	q.line = quotedprintable.NewWriter(q.out)
}

func (q *qpEncoder) finish() { q.line.Close() }

// base64Encoder writes base64 in lines of 76 characters.
type base64Encoder struct {
	out     *bytes.Buffer
	column  int
	encoder io.WriteCloser
}

func newBase64Encoder(out *bytes.Buffer) *base64Encoder {
	b := &base64Encoder{out: out}
	b.encoder = base64.NewEncoder(base64.StdEncoding, b)
	return b
}

// Write receives the base64 output and breaks it into lines.
func (b *base64Encoder) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		if b.column == 76 {
			b.out.WriteString("\r\n")
			b.column = 0
		}
		k := min(len(p), 76-b.column)
		b.out.Write(p[:k])
		b.column += k
		p = p[k:]
	}
	return n, nil
}

func (b *base64Encoder) write(text []byte)  { b.encoder.Write(text) }
func (b *base64Encoder) newline(eol []byte) { b.encoder.Write(eol) }
func (b *base64Encoder) finish()            { b.encoder.Close() }

// keepsSignedPart reports whether the current part is signed and must keep its 8-bit octets.
func (c *converter) keepsSignedPart() bool { return c.signed && !c.plan.convertSigned }
