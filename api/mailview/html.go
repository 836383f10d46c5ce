package mailview

import (
	"bufio"
	"encoding/base64"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/microcosm-cc/bluemonday"
	"golang.org/x/net/html"

	"bsmtpd/mail/mimeparse"
)

// Bounds of a message as a page. Pictures that do not fit can be saved, as all files can.
const (
	maxHTMLBytes  = 1 << 20 // bytes of HTML
	maxImageBytes = 6 << 20 // bytes of its own pictures that are kept; and that are written, for one may stand many times
	maxLinkText   = 300     // bytes that are looked at
)

// pageHeader is white in the dark, too: mail says the colour of its letters, and not that of its paper.
const pageHeader = `<!doctype html><html><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">` +
	`<meta name="referrer" content="no-referrer"><meta http-equiv="x-dns-prefetch-control" content="off"><title>Mail</title><style>` +
	`body{margin:1rem;background:#fff;color:#17232a;font:1rem/1.5 system-ui,sans-serif;overflow-wrap:break-word}` +
	`img{max-width:100%;object-fit:contain}pre{white-space:pre-wrap}blockquote{margin-left:0;padding-left:1rem;border-left:3px solid #dde4e7}` +
	`</style></head><body>`

// Sanitizer makes HTML harmless. It is the first of two walls; wire.LetterPolicy is the other. Many may use
// one at a time.
type Sanitizer struct{ policy *bluemonday.Policy }

// NewSanitizer makes one that leaves text, tables, links and pictures. Their addresses and styles are
// looked at once more while the page is written.
func NewSanitizer() *Sanitizer {
	p := bluemonday.NewPolicy()
	elements := strings.Fields(`a abbr address article aside b bdi big blockquote br caption center cite code col colgroup dd del div dl dt em
		figcaption figure font footer h1 h2 h3 h4 h5 h6 header hr i img ins kbd li main mark nav ol p pre q s samp section small span strike
		strong sub sup table tbody td tfoot th thead time tr tt u ul var wbr`)
	p.AllowElements(elements...)
	p.AllowNoAttrs().OnElements(elements...)
	p.AllowAttrs(strings.Fields("align valign width height bgcolor color face size border cellpadding cellspacing colspan rowspan span start dir lang")...).
		Matching(regexp.MustCompile(`^[\pL\pN #%,.'_-]{1,100}$`)).Globally()
	p.AllowAttrs("style").Globally() // see style: bluemonday's own look at one can be made to take for ever
	p.AllowAttrs("href").OnElements("a")
	p.AllowAttrs("src", "alt").OnElements("img")
	p.SkipElementsContent("svg", "math", "template")
	return &Sanitizer{p}
}

// Page is a message that is ready to be written as HTML.
type Page struct {
	sanitizer *Sanitizer
	segments  []segment
	images    map[string][]byte // by Content-ID
	truncated bool
}

// Page reads a message, of which no part was asked for yet.
func (s *Sanitizer) Page(m *mimeparse.Message) (*Page, error) {
	page := &Page{sanitizer: s, images: map[string][]byte{}}
	textBudget, imageBudget := maxHTMLBytes, maxImageBytes
	for p := range walk(m) {
		prevLen := len(page.segments)
		if p.embedded && textBudget > 0 {
			page.segments = append(page.segments, p.headerSegment())
		}
		id := strings.Trim(p.Header.Get("Content-ID"), "<> ")
		switch {
		case p.isInlineText() && textBudget <= 0:
			page.truncated = true
		case p.isInlineText() && p.Type == "text/html":
			source, complete := p.ReadHTML(textBudget)
			page.segments, page.truncated = append(page.segments, segment{text: source, html: true, group: p.group}), page.truncated || !complete
		case p.isInlineText():
			page.segments = append(page.segments, segment{text: p.ReadText(min(textBudget, maxTextBytes)).Text, group: p.group, outsideParts: p.Kind == mimeparse.Outside})
		case id != "" && len(id) <= maxName && page.images[id] == nil && sniffImageType(p.Peek(16)) != "":
			if data, _ := io.ReadAll(io.LimitReader(p, int64(imageBudget)+1)); len(data) <= imageBudget { // the message has the error
				page.images[id], imageBudget = data, imageBudget-len(data)
			}
		}
		for _, seg := range page.segments[prevLen:] {
			textBudget -= len(seg.text)
		}
	}
	return page, m.Err()
}

// sniffImageType goes by how a picture begins, not by what its sender says. Empty: it is none that is only
// a picture; an SVG is a document.
func sniffImageType(data []byte) string {
	if t := http.DetectContentType(data); slices.Contains([]string{"image/png", "image/jpeg", "image/gif", "image/webp"}, t) {
		return t
	}
	return ""
}

// Write writes it. Without remotePictures nothing in it names a place from which a browser would load.
func (p *Page) Write(dst io.Writer, remoteImages bool) error {
	w := &pageWriter{Writer: bufio.NewWriter(dst), images: p.images, allowRemote: remoteImages, imageBudget: maxImageBytes}
	w.WriteString(pageHeader)
	for _, seg := range selectAlternatives(p.segments, true) {
		if seg.html {
			w.writeSanitized(p.sanitizer.policy.Sanitize(seg.text))
		} else {
			w.WriteString("<pre>" + html.EscapeString(seg.text) + "</pre>")
		}
	}
	if p.truncated {
		w.WriteString("<hr><p>[…]</p>")
	}
	w.WriteString("</body></html>\n")
	return w.Flush()
}

// pageWriter keeps its first error for Flush.
type pageWriter struct {
	*bufio.Writer
	images      map[string][]byte
	allowRemote bool
	imageBudget int

	linkHost, linkText string // of the link that has begun
}

// writeSanitized writes what the policy has left. Every address in the page is one that is written here.
func (w *pageWriter) writeSanitized(source string) {
	z := html.NewTokenizer(strings.NewReader(source))
	for z.Next() != html.ErrorToken {
		switch t := z.Token(); t.Type {
		case html.StartTagToken, html.SelfClosingTagToken:
			w.writeStartTag(t)
		case html.EndTagToken:
			w.WriteString(t.String())
			if t.Data == "a" {
				w.endLink()
			}
		case html.TextToken:
			w.WriteString(t.String())
			if w.linkHost != "" {
				w.linkText += t.Data[:min(len(t.Data), maxLinkText-len(w.linkText))]
			}
		}
	}
	w.endLink()
}

func (w *pageWriter) writeAttr(name, value string) {
	if value != "" {
		w.WriteString(" " + name + `="` + html.EscapeString(value) + `"`)
	}
}

func (w *pageWriter) writeStartTag(t html.Token) {
	if t.Data == "a" {
		w.endLink()
	}
	w.WriteString("<" + t.Data)
	seen := map[string]bool{}
	for _, a := range t.Attr {
		if seen[a.Key] {
			continue
		}
		switch seen[a.Key] = true; a.Key {
		case "style":
			w.writeAttr("style", sanitizeStyle(a.Val))
		case "href":
			w.writeHref(a.Val)
		case "src":
			w.writeImageSrc(strings.TrimSpace(a.Val))
		default:
			w.writeAttr(a.Key, a.Val)
		}
	}
	w.WriteString(">")
}

func (w *pageWriter) writeHref(rawURL string) {
	u, err := url.Parse(strings.TrimSpace(rawURL))
	if err != nil || !(u.Scheme == "mailto" || u.Scheme == "tel" || (u.Scheme == "http" || u.Scheme == "https") && u.Host != "") {
		return
	}
	w.writeAttr("href", u.String())
	w.WriteString(` target="_blank" rel="noopener noreferrer"`)
	w.linkHost = strings.ToLower(u.Hostname())
}

var hostnameRE = regexp.MustCompile(`^(?:https?://)?(?:www\.)?([\pL\pN-]+(?:\.[\pL\pN-]+)*\.\pL{2,})(?:[/:?#]|$)`)

// endLink tells where a link leads whose text names another site.
func (w *pageWriter) endLink() {
	if match := hostnameRE.FindStringSubmatch(strings.ToLower(sanitizeLine(w.linkText, maxLinkText))); match != nil && !strings.HasSuffix("."+w.linkHost, "."+match[1]) {
		w.WriteString(" <small>[→ " + html.EscapeString(sanitizeLine(w.linkHost, maxName)) + "]</small>")
	}
	w.linkHost, w.linkText = "", ""
}

var dataImageRE = regexp.MustCompile(`^data:image/(?:png|jpeg|gif|webp);base64,`)

// writeImageSrc puts the message's own into the page: a frame without an origin sends no cookie for them.
func (w *pageWriter) writeImageSrc(rawURL string) {
	switch scheme, id, _ := strings.Cut(rawURL, ":"); {
	case strings.EqualFold(scheme, "cid"):
		data := w.images[id]
		if unescaped, err := url.PathUnescape(id); data == nil && err == nil { // RFC 2392 section 2
			data = w.images[unescaped]
		}
		if data == nil || len(data) > w.imageBudget {
			return
		}
		w.imageBudget -= len(data)
		w.WriteString(` src="data:` + sniffImageType(data) + ";base64,")
		encoder := base64.NewEncoder(base64.StdEncoding, w)
		encoder.Write(data)
		encoder.Close()
		w.WriteString(`"`)
	case dataImageRE.MatchString(rawURL):
		w.writeAttr("src", rawURL)
	case w.allowRemote:
		w.writeAttr("src", remoteImageURL(rawURL))
	}
}

// remoteImageURL is the address of a picture elsewhere, by TLS; empty: it is none.
func remoteImageURL(rawURL string) string {
	u, err := url.Parse(strings.TrimSpace(rawURL))
	if err != nil || u.Host == "" || u.Scheme != "" && u.Scheme != "http" && u.Scheme != "https" {
		return ""
	}
	u.Scheme = "https"
	return u.String()
}

var (
	cssPropertyRE = regexp.MustCompile(`^(?:(?:background|border|font|list-style|margin|padding|text)(?:-[a-z-]+)?|(?:max-|min-)?(?:width|height)|` +
		`clear|color|direction|display|float|letter-spacing|line-height|opacity|overflow|table-layout|vertical-align|visibility|white-space|word-break)$`)
	// Brackets stand behind the names of colours alone, so nothing is loaded or reckoned.
	cssValueRE = regexp.MustCompile(`^(?:[\pL\pN\s#%,.'"!/_-]|(?:rgb|hsl)a?\([\d\s%,./]*\))+$`)
)

// sanitizeStyle keeps what says how something looks.
func sanitizeStyle(css string) string {
	var allowed []string
	for decl := range strings.SplitSeq(css, ";") {
		name, value, _ := strings.Cut(decl, ":")
		if name = strings.ToLower(strings.TrimSpace(name)); cssPropertyRE.MatchString(name) && cssValueRE.MatchString(value) {
			allowed = append(allowed, name+":"+strings.TrimSpace(value))
		}
	}
	return strings.Join(allowed, ";")
}
