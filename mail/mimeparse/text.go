package mimeparse

import (
	"bytes"
	"strings"
)

// Text is what people read of a part, in UTF-8. Lines end with \n.
type Text struct {
	Part  int // its index in View.Parts
	HTML  bool
	Text  string
	Links []Link // in their order; MaxLinks at most
	// Hidden is text that the HTML keeps from people's eyes.
	Hidden string
}

// MaxLinks is how many links are kept of a part.
const MaxLinks = 500

// Link is an address in a text.
type Link struct {
	Tag  string // the element that has it: a, area, img, form and so on; empty in plain text
	URL  string // as it stands there
	Text string // what people see of an a; it is a part of Text.Text, too
}

// ReadText reads the text of a part that was not read yet, and keeps at most limit bytes of it.
func (p *Part) ReadText(limit int) Text {
	if p.Type == "text/html" {
		return p.readHTML(limit)
	}
	text, anomalies := toUTF8(p.readUpTo(limit), p.Charset)
	p.m.shared.anomalies |= anomalies
	if strings.IndexByte(text, '\r') >= 0 { // of a charset with wide characters
		text = strings.ReplaceAll(text, "\r", "")
	}
	return Text{Text: text, Links: appendPlainLinks(nil, text)}
}

// readUpTo returns at most limit bytes of content. Lines lose their \r, if it is a character of its own.
func (p *Part) readUpTo(limit int) []byte {
	wide := len(p.Charset) >= 6 && strings.EqualFold(p.Charset[:6], "utf-16")
	var buf []byte
	aliased := false // all is in the buffer, which is not overwritten any more
	for {
		chunk := p.takeChunk()
		if chunk == nil {
			return buf
		}
		if !wide {
			chunk = stripCR(chunk)
		}
		truncated := len(buf)+len(chunk) > limit
		if truncated {
			p.m.shared.anomalies |= LongText
			chunk = chunk[:limit-len(buf)]
		}
		switch {
		case buf == nil && p.m.src.isFullyBuffered():
			buf, aliased = chunk, true
		case aliased:
			buf, aliased = append(append(make([]byte, 0, 2*len(buf)+len(chunk)), buf...), chunk...), false
		default:
			buf = append(buf, chunk...)
		}
		if truncated {
			return buf
		}
	}
}

// stripCR takes each \r out of text, in its own memory.
func stripCR(text []byte) []byte {
	out := bytes.IndexByte(text, '\r')
	if out < 0 {
		return text
	}
	for rest := text[out+1:]; ; {
		next := bytes.IndexByte(rest, '\r')
		if next < 0 {
			return text[:out+copy(text[out:], rest)]
		}
		out += copy(text[out:], rest[:next])
		rest = rest[next+1:]
	}
}

// appendPlainLinks finds the addresses that programs make links of.
func appendPlainLinks(links []Link, text string) []Link {
	for len(links) < MaxLinks {
		i := strings.Index(text, "://")
		if i < 0 {
			break
		}
		start := i
		for start > 0 && isAlpha(text[start-1]) {
			start--
		}
		end := i + len("://")
		for end < len(text) && text[end] > ' ' && !strings.ContainsRune(`<>"`, rune(text[end])) {
			end++
		}
		if url := strings.TrimRight(text[start:end], ".,;:!?)]'"); start < i && len(url) > i-start+3 {
			links = append(links, Link{URL: url})
		}
		text = text[end:]
	}
	return links
}

func isAlpha(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }
