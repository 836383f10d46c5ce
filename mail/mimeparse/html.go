package mimeparse

import (
	"bytes"
	"io"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/charset"
)

const (
	maxHTML  = 4 << 20  // maximum bytes of HTML read, since it may contain only tags
	maxToken = 64 << 10 // maximum bytes per tag, comment or text; longer tags, mostly images, are skipped
)

// readHTML extracts the text and links of an HTML part.
func (p *Part) readHTML(limit int) Text {
	source := &htmlSource{Reader: io.LimitReader(contentReader{p}, maxHTML)}
	source.Reader = p.decodeHTML(source.Reader)
	w := htmlWriter{limit: limit, text: make([]byte, 0, min(len(p.pending), initialBufferSize))}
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

// decodeHTML returns a reader that converts the HTML to UTF-8, unless htmlWriter can handle its charset directly.
// If the part declares no charset, a declaration inside the HTML is used.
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
	case "", "windows-1252": // htmlWriter decodes these
		return r
	case "utf-7":
		text, _ := io.ReadAll(io.LimitReader(r, MaxText))
		return strings.NewReader(decodeUTF7(text))
	}
	e, _ := lookupCharset(label)
	return e.NewDecoder().Reader(r)
}

// htmlSource is a reader of HTML that supports skipping and pushing back input.
type htmlSource struct {
	io.Reader
	pending []byte // returned before reading from Reader
}

func (s *htmlSource) Read(b []byte) (int, error) {
	if len(s.pending) > 0 {
		n := copy(b, s.pending)
		s.pending = s.pending[n:]
		return n, nil
	}
	return s.Reader.Read(b)
}

// skipPast discards input up to and including the next occurrence of delim.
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

// resume returns a new tokenizer after a token exceeded maxToken. The rest of a text token is still read; the rest
// of a tag or comment is skipped.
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
