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

// Limits for rendering a message as HTML. Images that exceed them can still be downloaded as attachments.
const (
	maxHTMLBytes  = 1 << 20 // total size of the text and HTML parts
	maxImageBytes = 6 << 20 // total size of inline images; applied again on output, because an image may be repeated
	maxLinkText   = 300     // bytes of a link's text that are checked for a hostname
)

// pageHeader starts every rendered page. The background is white even in dark mode, because messages often set a
// text color but no background color.
const pageHeader = `<!doctype html><html><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">` +
	`<meta name="referrer" content="no-referrer"><meta http-equiv="x-dns-prefetch-control" content="off"><title>Mail</title><style>` +
	`body{margin:1rem;background:#fff;color:#17232a;font:1rem/1.5 system-ui,sans-serif;overflow-wrap:break-word}` +
	`img{max-width:100%;object-fit:contain}pre{white-space:pre-wrap}blockquote{margin-left:0;padding-left:1rem;border-left:3px solid #dde4e7}` +
	`</style></head><body>`

// Sanitizer removes unsafe content from HTML. It is the first line of defense; the Content Security Policy of
// wire.LetterPolicy is the second. It is safe for concurrent use.
type Sanitizer struct{ policy *bluemonday.Policy }

// NewSanitizer returns a Sanitizer that keeps text, tables, links and images. Their URLs and styles are filtered
// separately by Page.Write.
func NewSanitizer() *Sanitizer {
	p := bluemonday.NewPolicy()
	elements := strings.Fields(`a abbr address article aside b bdi big blockquote br caption center cite code col colgroup dd del div dl dt em
		figcaption figure font footer h1 h2 h3 h4 h5 h6 header hr i img ins kbd li main mark nav ol p pre q s samp section small span strike
		strong sub sup table tbody td tfoot th thead time tr tt u ul var wbr`)
	p.AllowElements(elements...)
	p.AllowNoAttrs().OnElements(elements...)
	p.AllowAttrs(strings.Fields("align valign width height bgcolor color face size border cellpadding cellspacing colspan rowspan span start dir lang")...).
		Matching(regexp.MustCompile(`^[\pL\pN #%,.'_-]{1,100}$`)).Globally()
	p.AllowAttrs("style").Globally() // see sanitizeStyle; crafted CSS can make bluemonday's own check hang
	p.AllowAttrs("href").OnElements("a")
	p.AllowAttrs("src", "alt").OnElements("img")
	p.SkipElementsContent("svg", "math", "template")
	return &Sanitizer{p}
}

// Page is a parsed message that is ready to be rendered as HTML.
type Page struct {
	sanitizer *Sanitizer
	segments  []segment
	images    map[string][]byte // keyed by Content-ID
	truncated bool
}

// Page reads the text parts and inline images of m. The caller must not have called m.Next.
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
			if data, _ := io.ReadAll(io.LimitReader(p, int64(imageBudget)+1)); len(data) <= imageBudget { // m.Err reports read errors
				page.images[id], imageBudget = data, imageBudget-len(data)
			}
		}
		for _, seg := range page.segments[prevLen:] {
			textBudget -= len(seg.text)
		}
	}
	return page, m.Err()
}

// sniffImageType returns the media type of a PNG, JPEG, GIF or WebP image, based on its content rather than the
// type that the sender declared. It returns "" for anything else, including SVG, which is a document format.
func sniffImageType(data []byte) string {
	if t := http.DetectContentType(data); slices.Contains([]string{"image/png", "image/jpeg", "image/gif", "image/webp"}, t) {
		return t
	}
	return ""
}

// Write renders the page to dst. Unless remoteImages is true, the output contains nothing that makes a browser load
// a remote resource.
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

// pageWriter writes the HTML of a Page. Flush returns the first write error.
type pageWriter struct {
	*bufio.Writer
	images      map[string][]byte
	allowRemote bool
	imageBudget int

	linkHost, linkText string // target host and text of the open <a> element
}

// writeSanitized writes HTML that has passed the bluemonday policy, and filters its URLs and styles. Every URL in
// the page goes through this function.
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

// endLink finishes the current link. If the link text names a different site than the target, it appends the real
// host.
func (w *pageWriter) endLink() {
	if match := hostnameRE.FindStringSubmatch(strings.ToLower(sanitizeLine(w.linkText, maxLinkText))); match != nil && !strings.HasSuffix("."+w.linkHost, "."+match[1]) {
		w.WriteString(" <small>[→ " + html.EscapeString(sanitizeLine(w.linkHost, maxName)) + "]</small>")
	}
	w.linkHost, w.linkText = "", ""
}

var dataImageRE = regexp.MustCompile(`^data:image/(?:png|jpeg|gif|webp);base64,`)

// writeImageSrc writes the src attribute of an image, if the image is allowed. The message's own (cid:) images are
// embedded as data URLs, because a frame with an opaque origin would not send the cookie needed to fetch them.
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

// remoteImageURL returns the URL of a remote image, upgraded to HTTPS, or "" if rawURL is not a remote HTTP or
// HTTPS URL.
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
	// Parentheses are allowed only in color functions, which rules out url() and computed values.
	cssValueRE = regexp.MustCompile(`^(?:[\pL\pN\s#%,.'"!/_-]|(?:rgb|hsl)a?\([\d\s%,./]*\))+$`)
)

// sanitizeStyle returns the declarations of a style attribute that have an allowed presentational property and a
// safe value.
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
