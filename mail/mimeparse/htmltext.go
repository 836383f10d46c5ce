package mimeparse

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html"
)

// htmlWriter gathers what HTML shows.
type htmlWriter struct {
	limit  int
	full   bool
	text   []byte
	hidden []byte
	space  bool // white space stands before what comes next

	links []Link
	link  int // the a that is open, plus 1
	start int // where its text begins

	unseen string // the element that is open and has no text for people, such as a script
	cover  string // the element that is open and hides its text
	depth  int    // how many of that name are open
}

// token takes the next piece of HTML.
func (w *htmlWriter) token(z *html.Tokenizer, kind html.TokenType) {
	switch kind {
	case html.TextToken:
		raw := z.Raw()
		switch {
		case w.unseen != "":
		case bytes.IndexByte(raw, '&') < 0 && utf8.Valid(raw):
			w.write(raw)
		default:
			w.write([]byte(html.UnescapeString(valid(string(raw)))))
		}
	case html.StartTagToken, html.SelfClosingTagToken:
		name, rest := tagName(z.Raw()[1:])
		w.open(name.text())
		w.attributes(name.text(), rest)
	case html.EndTagToken:
		name, _ := tagName(z.Raw()[2:])
		w.close(name.text())
	}
}

// open begins an element.
func (w *htmlWriter) open(tag []byte) {
	switch string(tag) {
	case "script", "style", "title", "noframes":
		w.unseen = string(tag)
	case "a":
		w.endLink()
	}
	if w.cover != "" && string(tag) == w.cover {
		if w.depth++; w.cover == "p" || w.cover == "li" { // the next one ends the last
			w.cover = ""
		}
	}
	w.breakLine(tag)
}

// close ends an element.
func (w *htmlWriter) close(tag []byte) {
	if string(tag) == w.unseen {
		w.unseen = ""
	}
	if string(tag) == "a" {
		w.endLink()
	}
	if w.cover != "" && string(tag) == w.cover {
		if w.depth--; w.depth == 0 {
			w.cover = ""
		}
	}
	w.breakLine(tag)
}

// breakLine begins a line where an element stands on its own.
func (w *htmlWriter) breakLine(tag []byte) {
	switch string(tag) {
	case "br", "p", "div", "tr", "li", "ul", "ol", "table", "h1", "h2", "h3", "h4", "h5", "h6",
		"hr", "blockquote", "pre", "center", "body", "form", "option", "section", "article", "header", "footer":
		if n := len(w.text); n > 0 && w.text[n-1] != '\n' {
			w.text = append(w.text, '\n')
		}
		w.space = false
	case "td", "th":
		w.space = true
	}
}

// attributes looks for addresses, and for styles that hide an element.
func (w *htmlWriter) attributes(tag, text []byte) {
	for {
		key, value, rest, ok := nextAttribute(text)
		if !ok {
			return
		}
		text = rest
		switch string(key.text()) {
		case "href", "src", "action", "background", "formaction":
			if len(w.links) == MaxLinks {
				continue
			}
			if w.links == nil {
				w.links = make([]Link, 0, 8)
			}
			url := strings.TrimSpace(html.UnescapeString(valid(string(value))))
			w.links = append(w.links, Link{Tag: string(tag), URL: url})
			if string(tag) == "a" {
				w.link, w.start = len(w.links), len(w.text)
			}
		case "style", "hidden":
			if w.cover == "" && !isVoid(tag) && (string(key.text()) == "hidden" || hides(value)) {
				w.cover, w.depth = string(tag), 1
			}
		}
	}
}

// isVoid knows the elements that have no end, and those that hold everything.
func isVoid(tag []byte) bool {
	switch string(tag) {
	case "img", "br", "hr", "input", "meta", "link", "base", "area", "col", "wbr", "body", "html":
		return true
	}
	return false
}

// hides says whether a style keeps text from people's eyes.
func hides(style []byte) bool {
	if len(style) > 4096 {
		style = style[:4096]
	}
	if bytes.IndexByte(style, '0') < 0 && !bytes.ContainsAny(style, "nNhH") { // of none and hidden
		return false
	}
	packed := make([]byte, 0, 256)
	for _, c := range style {
		if c > ' ' {
			packed = append(packed, c|0x20) // in lower case; : and ; stay
		}
	}
	for _, sign := range [...]string{"display:none", "visibility:hidden", "font-size:0", "opacity:0", "max-height:0"} {
		i := bytes.Index(packed, []byte(sign))
		if i < 0 {
			continue
		}
		if rest := packed[i+len(sign):]; sign[len(sign)-1] != '0' || len(rest) == 0 || rest[0] != '.' {
			return true
		}
	}
	return false
}

// write adds text, with one space for any white space.
func (w *htmlWriter) write(text []byte) {
	to := &w.text
	if w.cover != "" {
		to = &w.hidden
	}
	for len(text) > 0 {
		n := 0
		for n < len(text) && text[n] > ' ' && text[n] != 0xC2 {
			n++
		}
		if n == 0 {
			switch {
			case text[0] <= ' ':
				w.space, n = true, 1
			case len(text) > 1 && text[1] == 0xA0: // no-break space
				w.space, n = true, 2
			default:
				n = min(2, len(text))
				w.word(to, text[:n])
			}
		} else {
			w.word(to, text[:n])
		}
		text = text[n:]
	}
}

// word adds a piece without white space, as far as there is room.
func (w *htmlWriter) word(to *[]byte, word []byte) {
	if len(w.text)+len(w.hidden)+len(word)+1 > w.limit {
		w.full = true
		return
	}
	if n := len(*to); w.space && n > 0 && (*to)[n-1] != '\n' {
		*to = append(*to, ' ')
	}
	w.space = false
	*to = append(*to, word...)
}

// endLink gives the a that is open the text that it has.
func (w *htmlWriter) endLink() {
	if w.link > 0 {
		w.links[w.link-1].Text = string(bytes.TrimSpace(w.text[min(w.start, len(w.text)):]))
		w.link = 0
	}
}
