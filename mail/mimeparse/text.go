package mimeparse

import (
	"bytes"
	"strings"
)

// Text is the displayed text of a part, in UTF-8 with \n line endings.
type Text struct {
	Part  int // index in Summary.Parts
	HTML  bool
	Text  string
	Links []Link // in order; at most MaxLinks
	// Hidden is the text that the HTML makes invisible.
	Hidden string
}

// MaxLinks is the maximum number of links collected per part.
const MaxLinks = 500

// Link is a URL found in a text.
type Link struct {
	Tag  string // HTML element, such as a, area, img or form; empty in plain text
	URL  string // not normalized
	Text string // visible text of an <a> element; also included in Text.Text
}

// ReadText returns the text of an unread part, truncated to limit bytes.
func (p *Part) ReadText(limit int) Text {
	if p.Type == "text/html" {
		return p.readHTML(limit)
	}
	text, anomalies := toUTF8(p.readUpTo(limit), p.Charset)
	p.m.shared.anomalies |= anomalies
	if strings.IndexByte(text, '\r') >= 0 { // readUpTo does not strip CR from UTF-16
		text = strings.ReplaceAll(text, "\r", "")
	}
	return Text{Text: text, Links: appendPlainLinks(nil, text)}
}

// readUpTo returns at most limit bytes of content. It removes \r bytes, except in UTF-16, where they may be part of
// another character.
func (p *Part) readUpTo(limit int) []byte {
	wide := len(p.Charset) >= 6 && strings.EqualFold(p.Charset[:6], "utf-16")
	var buf []byte
	aliased := false // buf points into the source buffer, which will not be refilled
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

// stripCR removes every \r from text in place.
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

// appendPlainLinks appends the URLs in plain text that mail clients turn into links.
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
