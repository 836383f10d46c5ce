package mimeparse

import (
	"bytes"
	"io"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/charset"
)

const (
	maxHTML  = 4 << 20  // bytes that are read to find the text: HTML may be nothing but tags
	maxToken = 64 << 10 // bytes of a tag, comment or text; longer tags are left out, mostly pictures
)

// readHTML turns HTML into the text that people see.
func (p *Part) readHTML(limit int) Text {
	source := &htmlSource{Reader: io.LimitReader(contentReader{p}, maxHTML)}
	source.Reader = p.decodeHTML(source.Reader)
	w := htmlWriter{limit: limit}
	z := html.NewTokenizer(source)
	z.SetMaxBuf(maxToken)
	for last := html.TextToken; !w.full; {
		kind := z.Next()
		if kind != html.ErrorToken {
			w.handleToken(z, kind)
			last = kind
			continue
		}
		if z.Err() != html.ErrBufferExceeded {
			break
		}
		z = source.resume(z, last)
	}
	w.endLink()
	if w.full || !p.ended {
		p.m.shared.anomalies |= LongText
	}
	return Text{HTML: true, Text: string(bytes.TrimSpace(w.text)), Links: w.links, Hidden: string(bytes.TrimSpace(w.hidden))}
}

// ReadHTML reads a part that was not read yet as the HTML that it is, in UTF-8, up to about limit bytes.
// whole says that this is all of it.
func (p *Part) ReadHTML(limit int) (source string, complete bool) {
	text, _ := io.ReadAll(io.LimitReader(p.decodeHTML(contentReader{p}), int64(limit)+1)) // what can be decoded
	return decodeUTF8OrLatin1(text[:min(len(text), limit)]), len(text) <= limit
}

// decodeHTML returns HTML in UTF-8, or in what the writer takes for it. HTML may tell its
// charset itself.
func (p *Part) decodeHTML(r io.Reader) io.Reader {
	if len(p.pending) == 0 {
		p.pending = p.readChunk()
	}
	label, anomalies := charsetLabel(p.Charset)
	p.m.shared.anomalies |= anomalies
	if first := p.pending[:min(len(p.pending), 1024)]; p.Charset == "" && bytes.Contains(bytes.ToLower(first), []byte("charset")) {
		if _, name, certain := charset.DetermineEncoding(first, ""); certain || name != "windows-1252" {
			label, _ = charsetLabel(name)
		}
	} else if strings.HasPrefix(label, "utf-16") && isASCII(first) {
		p.m.shared.anomalies |= WrongCharset
		label = ""
	}
	switch label {
	case "", "windows-1252": // the writer reads these
		return r
	case "utf-7":
		text, _ := io.ReadAll(io.LimitReader(r, MaxText))
		return strings.NewReader(decodeUTF7(text))
	}
	e, _ := charset.Lookup(label)
	return e.NewDecoder().Reader(r)
}

// htmlSource is HTML from which something can be skipped.
type htmlSource struct {
	io.Reader
	pending []byte // comes first
}

func (s *htmlSource) Read(b []byte) (int, error) {
	if len(s.pending) > 0 {
		n := copy(b, s.pending)
		s.pending = s.pending[n:]
		return n, nil
	}
	return s.Reader.Read(b)
}

// skipPast leaves out everything to the end of the next mark.
func (s *htmlSource) skipPast(delim string) {
	buf := make([]byte, 4096)
	kept := 0
	for {
		n, err := s.Read(buf[kept:])
		n += kept
		if i := bytes.Index(buf[:n], []byte(delim)); i >= 0 {
			s.pending = append(append([]byte(nil), buf[i+len(delim):n]...), s.pending...)
			return
		}
		if err != nil {
			return
		}
		kept = copy(buf, buf[max(0, n-len(delim)+1):n])
	}
}

// resume goes on behind a token that is longer than maxToken: of a text the rest is read, the
// rest of anything else is left out.
func (s *htmlSource) resume(z *html.Tokenizer, last html.TokenType) *html.Tokenizer {
	s.pending = append(append([]byte(nil), z.Buffered()...), s.pending...)
	switch {
	case last == html.CommentToken:
		s.skipPast("-->")
	case len(z.Raw()) > 0:
		s.skipPast(">")
	}
	z = html.NewTokenizer(s)
	z.SetMaxBuf(maxToken)
	return z
}
