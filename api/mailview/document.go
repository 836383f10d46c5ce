package mailview

import (
	"iter"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/mail"

	"golang.org/x/net/html"
)

// maxBaseURL limits the <base> URL, which is repeated in every relative link.
const maxBaseURL = 500

// document is an HTML part. It is not sanitized.
type document struct {
	source string
	base   *url.URL // of relative URLs; nil if there is none
	images []string // the src attribute of each image
	sheet  styleSheet
	body   *html.Token // the first <body> tag; nil if there is none
}

// parseDocument finds the base URL, the images and the style sheets of an HTML part.
func parseDocument(source string) *document {
	d := &document{source: source}
	for t := range d.scan(d.sheet.add) {
		switch {
		case t.Type == html.EndTagToken || t.Type == html.TextToken:
		case t.Data == "body" && d.body == nil:
			d.body = new(html.Token)
			*d.body = t
		case t.Data == "img":
			d.images = append(d.images, strings.TrimSpace(attribute(t, "src")))
		case t.Data == "base" && d.base == nil && len(attribute(t, "href")) <= maxBaseURL:
			if href, host := resolveURL(nil, attribute(t, "href")); host != "" {
				d.base, _ = url.Parse(escapeStrayPercents(href))
			}
		}
	}
	d.sheet.sortTracked()
	return d
}

func attribute(t html.Token, name string) string {
	if i := slices.IndexFunc(t.Attr, func(a html.Attribute) bool { return a.Key == name }); i >= 0 {
		return t.Attr[i].Val
	}
	return ""
}

// tokens yields the tags and text of the document, without the elements whose content is never displayed. An
// element of that kind that is self-closing or never closed does not hide the rest of the document.
func (d *document) tokens() iter.Seq[html.Token] { return d.scan(func(_, _ string) {}) }

// scan is like tokens, and also passes the content and the media attribute of each <style> element to addStyle.
func (d *document) scan(addStyle func(css, media string)) iter.Seq[html.Token] {
	return func(yield func(html.Token) bool) {
		z, lower := html.NewTokenizer(strings.NewReader(d.source)), strings.ToLower(d.source)
		hasEndTag := map[string]bool{}
		hiddenBy := "" // the open element whose content is skipped
		media := ""    // of that element
		for z.Next() != html.ErrorToken {
			t := z.Token()
			isTag := t.Type == html.StartTagToken || t.Type == html.SelfClosingTagToken || t.Type == html.EndTagToken
			switch {
			case hiddenBy != "":
				if t.Type == html.EndTagToken && t.Data == hiddenBy {
					hiddenBy = ""
				} else if t.Type == html.TextToken && hiddenBy == "style" {
					addStyle(t.Data, media)
				}
				z.NextIsNotRawText()
			case isTag && isHiddenElement(t.Data):
				if _, known := hasEndTag[t.Data]; !known {
					hasEndTag[t.Data] = strings.Contains(lower, "</"+t.Data)
				}
				if t.Type == html.StartTagToken && hasEndTag[t.Data] {
					hiddenBy, media = t.Data, attribute(t, "media")
				} else {
					z.NextIsNotRawText()
				}
			case isTag && slices.Contains([]string{"noscript", "noframes", "noembed", "object", "frame", "frameset", "textarea"}, t.Data):
				z.NextIsNotRawText() // the content is what a program without these features displays
			case isTag || t.Type == html.TextToken:
				if !yield(t) {
					return
				}
			}
		}
	}
}

func isHiddenElement(name string) bool {
	return slices.Contains([]string{"title", "style", "script", "iframe", "svg", "math", "template", "xml"}, name)
}

// bodyTag returns the start tag of the element that replaces <body>.
func (d *document) bodyTag() html.Token {
	t := html.Token{Type: html.StartTagToken, Data: bodyElement}
	if d.body != nil {
		t.Attr = []html.Attribute{{Key: "style", Val: bodyStyle(*d.body)}}
		for _, key := range []string{"dir", "class", "id"} {
			t.Attr = append(t.Attr, html.Attribute{Key: key, Val: attribute(*d.body, key)})
		}
	}
	return t
}

// sanitizerInput returns the source without its hidden elements. It starts with bodyTag if styles apply to that.
func (d *document) sanitizerInput() string {
	var b strings.Builder
	if body := d.bodyTag(); attribute(body, "style")+attribute(body, "dir") != "" || len(d.sheet.rules) > 0 {
		b.WriteString(body.String())
	}
	for t := range d.tokens() {
		if t.Type != html.TextToken && t.Data == bodyElement {
			t.Data = "div"
		}
		b.WriteString(t.String())
	}
	return b.String()
}

// hasRemoteImages reports whether the document has an image that is loaded from the network.
func (d *document) hasRemoteImages() bool {
	return slices.ContainsFunc(d.images, func(src string) bool { return remoteImageURL(d.base, src) != "" })
}

// maxQuoteDepth limits the quotation marks at the start of a line of text.
const maxQuoteDepth = 10

// textWriter converts HTML to plain text.
type textWriter struct {
	strings.Builder
	base       *url.URL
	breaks     int // line breaks that are due before the next word
	space      bool
	quoteDepth int
	inPre      bool

	href      string // of the open <a> element
	linkStart int    // offset of its text

	styles      styleTracker
	hiddenBy    string // the open element that has display:none
	hiddenDepth int    // number of open elements with that name
}

// text returns about limit bytes of the document as plain text. The URL of a link follows its text.
func (d *document) text(limit int) (text string, complete bool) {
	w := &textWriter{base: d.base, styles: newStyleTracker(d)}
	w.styles.start(d.bodyTag(), "")
	for t := range d.tokens() {
		switch {
		case w.Len() > limit:
			return mail.Truncate(w.String(), limit), false
		case w.isHidden(t):
		case t.Type == html.TextToken:
			w.writeText(t.Data)
		default:
			w.writeTag(t)
		}
	}
	w.endLink()
	return mail.Truncate(w.String(), limit), w.Len() <= limit
}

// isHidden reports whether t is in a <div> or <span> with display:none, such as the preview text of a newsletter.
func (w *textWriter) isHidden(t html.Token) bool {
	hides := false
	switch {
	case t.Type == html.TextToken || t.Data == "body":
	case t.Type == html.EndTagToken:
		w.styles.end(t.Data)
	case t.Type == html.StartTagToken && (t.Data == "div" || t.Data == "span"):
		hides = w.styles.start(t, sanitizeStyle(attribute(t, "style")))
	default:
		w.styles.start(t, "")
	}
	switch {
	case w.hiddenDepth == 0:
		if !hides {
			return false
		}
		w.hiddenBy, w.hiddenDepth = t.Data, 1
	case t.Type == html.StartTagToken && t.Data == w.hiddenBy:
		w.hiddenDepth++
	case t.Type == html.EndTagToken && t.Data == w.hiddenBy:
		w.hiddenDepth--
	case t.Type == html.EndTagToken && (t.Data == "td" || t.Data == "body"): // its end tag is missing
		w.hiddenDepth = 0
	}
	return true
}

func (w *textWriter) writeTag(t html.Token) {
	isEnd := t.Type == html.EndTagToken
	switch t.Data {
	case "br":
		w.breaks = min(w.breaks+1, 2)
	case "div", "tr", "table", "ul", "ol", "dt", "dd", "center", "section", "article", "header", "footer", "address", "caption":
		w.breaks = max(w.breaks, 1)
	case "p", "hr", "h1", "h2", "h3", "h4", "h5", "h6":
		w.breaks = 2
	case "td", "th":
		w.space = true
	case "li":
		if w.breaks = max(w.breaks, 1); !isEnd {
			w.writeText("- ")
		}
	case "pre":
		w.breaks, w.inPre = max(w.breaks, 1), !isEnd
	case "blockquote":
		if w.breaks = max(w.breaks, 1); isEnd {
			w.quoteDepth = max(w.quoteDepth-1, 0)
		} else {
			w.quoteDepth++
		}
	case "img":
		w.writeText(attribute(t, "alt"))
	case "a":
		w.endLink()
		if href, host := resolveURL(w.base, attribute(t, "href")); host != "" {
			w.href, w.linkStart = href, w.Len()
		}
	}
}

// endLink writes the URL of the open link, unless the link has no text or shows the URL itself.
func (w *textWriter) endLink() {
	if text := strings.TrimSpace(w.String()[w.linkStart:]); w.href != "" && text != "" && !strings.Contains(text, strings.TrimSuffix(w.href, "/")) {
		w.space = true
		w.writeWord("<" + w.href + ">")
	}
	w.href, w.linkStart = "", w.Len()
}

func (w *textWriter) writeText(text string) {
	for text != "" {
		separators := " \t\n\f\u00A0"
		if w.inPre {
			separators = "\n"
		}
		word := text
		if i := strings.IndexAny(text, separators); i >= 0 {
			word = text[:i]
		}
		w.writeWord(word)
		rest := strings.TrimLeft(text[len(word):], separators)
		if gap := len(text) - len(word) - len(rest); w.inPre {
			w.breaks = min(w.breaks+gap, 2)
		} else if gap > 0 {
			w.space = true
		}
		text = rest
	}
}

func (w *textWriter) writeWord(word string) {
	switch {
	case word == "":
		return
	case w.Len() == 0 || w.breaks > 0:
		if w.Len() > 0 {
			w.WriteString(strings.Repeat("\n", w.breaks))
		}
		w.WriteString(strings.Repeat("> ", min(w.quoteDepth, maxQuoteDepth)))
	case w.space:
		w.WriteByte(' ')
	}
	w.WriteString(word)
	w.breaks, w.space = 0, false
}
