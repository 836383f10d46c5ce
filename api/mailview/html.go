package mailview

import (
	"bufio"
	"encoding/base64"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/microcosm-cc/bluemonday"
	"golang.org/x/net/html"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// Limits for rendering a message as HTML. Images that exceed them can still be downloaded as attachments.
const (
	maxHTMLBytes  = 1 << 20 // total size of the text and HTML parts
	maxImageBytes = 6 << 20 // total size of inline images; applied again on output, because an image may be repeated
	maxLinkText   = 300     // bytes of a link's text that are checked for a hostname
)

// darkText is the default text color.
const darkText = "#17232a"

// pageHeader starts every rendered page. The background is white even in dark mode, because messages often set a
// text color but no background color.
const pageHeader = `<!doctype html><html><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">` +
	`<meta name="referrer" content="no-referrer"><meta http-equiv="x-dns-prefetch-control" content="off"><title>Mail</title><style>` +
	`body{margin:1rem;background:#fff;color:` + darkText + `;font:1rem/1.5 system-ui,sans-serif;overflow-wrap:break-word}` +
	`img{max-width:100%;object-fit:contain}pre{white-space:pre-wrap}blockquote{margin-left:0;padding-left:1rem;border-left:3px solid #dde4e7}` +
	`</style></head><body>`

// Sanitizer removes unsafe content from HTML. It is the first line of defense; the Content Security Policy of
// wire.MailContentSecurityPolicy is the second. It is safe for concurrent use.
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
	p.AllowAttrs("class", "id").Globally()
	p.AllowAttrs("href", "name").OnElements("a")
	p.AllowAttrs("src", "alt").OnElements("img")
	p.SkipElementsContent("svg", "math", "template")
	return &Sanitizer{p}
}

// Page is a parsed message that is ready to be rendered as HTML.
type Page struct {
	sanitizer *Sanitizer
	outline   outline
	images    map[string]*image // keyed by imageKey
	truncated bool
}

// image is an image in a message.
type image struct {
	data       []byte
	referenced bool // an HTML part displays it
}

// imageKey normalizes a URL that may refer to an image in the message.
func imageKey(src string) string { return strings.ToLower(strings.Join(strings.Fields(src), "")) }

// findImage returns the image in the message that a URL refers to, or nil.
func (p *Page) findImage(src string) *image {
	img := p.images[imageKey(src)]
	if unescaped, err := url.PathUnescape(src); img == nil && err == nil { // RFC 2392 section 2
		img = p.images[imageKey(unescaped)]
	}
	return img
}

// Page reads the text parts and inline images of m. The caller must not have called m.Next.
func (s *Sanitizer) Page(m *mimeparse.Message) (*Page, error) {
	page := &Page{sanitizer: s, images: map[string]*image{}}
	textBudget, imageBudget := maxHTMLBytes, maxImageBytes
	for p := range walk(m) {
		if p.embedded && textBudget > 0 {
			textBudget -= page.outline.addHeader(p)
		}
		var seg segment
		switch {
		case p.isInlineText():
			text, complete := p.readText(max(textBudget, 0))
			textBudget, page.truncated, seg.text = textBudget-len(text), page.truncated || !complete, text
			if p.mediaType == "text/html" {
				seg.document = parseDocument(text)
				seg.text, _ = seg.document.text(len(text))
			}
		case p.isImage() && (p.disposition != "attachment" || p.header.Get("Content-ID")+p.header.Get("Content-Location") != ""):
			isInline := p.isInlineImage()
			data, _ := io.ReadAll(io.LimitReader(p.content, int64(imageBudget)+1)) // m.Err reports read errors
			if len(data) > imageBudget {
				break
			}
			imageBudget -= len(data)
			if img := page.addImage(p, data); isInline {
				seg.image = img
			}
		}
		page.outline.add(p, seg)
	}
	return page, m.Err()
}

// addImage registers an image under its Content-ID and its Content-Location (RFC 2557). Some programs refer to an
// image by its file name instead.
func (p *Page) addImage(from *part, data []byte) *image {
	img, name := &image{data: data}, baseName(from.displayName())
	for _, src := range []string{"cid:" + strings.Trim(from.header.Get("Content-ID"), "<> "), from.header.Get("Content-Location"), "cid:" + name, name} {
		if key := imageKey(src); key != "" && key != "cid:" && len(key) <= maxBaseURL && p.images[key] == nil {
			p.images[strings.Clone(key)] = img
		}
	}
	return img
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
	w := &pageWriter{Writer: bufio.NewWriter(dst), page: p, allowRemote: remoteImages, imageBudget: maxImageBytes}
	w.WriteString(pageHeader)
	segments := p.outline.segments(true)
	for _, seg := range segments {
		if seg.document == nil {
			continue
		}
		for _, src := range seg.document.images {
			if img := p.findImage(src); img != nil {
				img.referenced = true
			}
		}
	}
	for _, seg := range segments {
		if seg.image != nil && seg.image.referenced {
			continue
		}
		w.closeElements()
		switch {
		case seg.image != nil:
			w.WriteString(`<p><img alt=""`)
			w.writeImageData(seg.image.data)
			w.WriteString("></p>")
		case seg.document != nil:
			w.writeDocument(seg.document)
		default:
			w.writePlain(seg.text)
		}
	}
	if p.truncated {
		w.closeElements()
		w.WriteString("<hr><p>[…]</p>")
	}
	w.WriteString("</body></html>\n")
	return w.Flush()
}

// pageWriter writes the HTML of a Page. Flush returns the first write error.
type pageWriter struct {
	*bufio.Writer
	page        *Page
	base        *url.URL // of the current document
	styles      styleTracker
	sheets      int  // style sheets written so far
	inScope     bool // a scopeElement is open
	allowRemote bool
	imageBudget int

	linkHost, linkText string // target host and text of the open <a> element
}

// closeElements closes what the previous part has left open, so that its styles do not apply to the next part.
func (w *pageWriter) closeElements() {
	for i, e := range slices.Backward(w.styles.open) {
		if e.name != "p" || i > 0 { // the next block closes a paragraph
			w.WriteString("</" + e.name + ">")
		}
	}
	if w.inScope {
		w.WriteString("</" + scopeElement + ">")
	}
	w.styles, w.inScope, w.base = styleTracker{}, false, nil
}

// scopeElement encloses an HTML part that has a style sheet, so that its rules do not apply to other parts. The
// sanitizer removes this element from messages.
const scopeElement = "mail-part"

// writeDocument writes an HTML part and its style sheet.
func (w *pageWriter) writeDocument(d *document) {
	w.base, w.styles = d.base, newStyleTracker(d)
	if w.inScope = len(d.sheet.rules) > 0; w.inScope {
		w.sheets++
		class := "n" + strconv.Itoa(w.sheets)
		w.WriteString("<style>" + d.sheet.css(scopeElement+"."+class) + "</style><" + scopeElement + ` class="` + class + `">`)
	}
	w.writeSanitized(w.page.sanitizer.policy.Sanitize(d.sanitizerInput()))
}

var plainLinkRE = regexp.MustCompile(`https?://[^\s<>"]*[^\s<>".,;:!?)\]']`)

// maxPlainLinks limits the URLs in a plain text part that become links.
const maxPlainLinks = 1000

// writePlain writes plain text, with its URLs as links.
func (w *pageWriter) writePlain(text string) {
	w.WriteString("<pre>")
	offset := 0
	for _, span := range plainLinkRE.FindAllStringIndex(text, maxPlainLinks) {
		w.WriteString(html.EscapeString(text[offset:span[0]]) + "<a")
		w.linkText = mail.Truncate(text[span[0]:span[1]], maxLinkText)
		w.writeHref(text[span[0]:span[1]])
		w.WriteString(">" + html.EscapeString(text[span[0]:span[1]]) + "</a>")
		w.endLink()
		offset = span[1]
	}
	w.WriteString(html.EscapeString(text[offset:]) + "</pre>")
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
			if w.styles.end(t.Data); t.Data == "a" {
				w.endLink()
			}
		case html.TextToken:
			w.writeText(t.Data)
			if w.linkHost != "" {
				w.linkText += t.Data[:min(len(t.Data), maxLinkText-len(w.linkText))]
			}
		}
	}
	w.endLink()
}

// writeText writes text, in other colors if its own cannot be read.
func (w *pageWriter) writeText(text string) {
	style := w.styles.readableStyle()
	if style == "" || !strings.ContainsFunc(text, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) {
		w.WriteString(html.EscapeString(text))
		return
	}
	w.WriteString("<span")
	w.writeAttr("style", style)
	w.WriteString(">" + html.EscapeString(text) + "</span>")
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
	if t.Data == "img" && attribute(t, "alt") != "" { // the text is shown while the image is blocked
		if textColor, _, _ := strings.Cut(w.styles.readableStyle(), ";"); textColor != "" {
			t.Attr = slices.Insert(t.Attr, 0, html.Attribute{Key: "style", Val: textColor + ";" + attribute(t, "style")})
		}
	}
	w.WriteString("<" + t.Data)
	seen, style := map[string]bool{}, ""
	for i, a := range t.Attr {
		if seen[a.Key] {
			continue
		}
		switch seen[a.Key] = true; a.Key {
		case "style":
			style = sanitizeStyle(a.Val)
			w.writeAttr("style", style)
		case "class":
			if w.inScope {
				w.writeAttr("class", strings.Join(newElement(t).classes, " "))
			}
		case "href":
			t.Attr[i].Val = w.writeHref(a.Val)
		case "src":
			w.writeImageSrc(strings.TrimSpace(a.Val))
		default:
			w.writeAttr(a.Key, a.Val)
		}
	}
	w.WriteString(">")
	w.styles.start(t, style)
}

// writeHref writes the attributes of a link, and returns its URL. It returns "" if the link is not allowed.
func (w *pageWriter) writeHref(ref string) (href string) {
	if ref = strings.TrimSpace(ref); strings.HasPrefix(ref, "#") { // a position in this page
		w.writeAttr("href", ref)
		return ref
	}
	if href, w.linkHost = resolveURL(w.base, ref); href != "" {
		w.writeAttr("href", href)
		w.WriteString(` target="_blank" rel="noopener noreferrer"`)
	}
	return href
}

var hostnameRE = lazyRegexp(`^(?:https?://)?(?:www\.)?([\pL\pN-]+(?:\.[\pL\pN-]+)*\.\pL{2,})(?:[/:?#]|$)`)

// endLink finishes the current link. If the link text names a different site than the target, it appends the real
// host.
func (w *pageWriter) endLink() {
	if match := hostnameRE().FindStringSubmatch(strings.ToLower(sanitizeLine(w.linkText, maxLinkText))); match != nil && w.linkHost != "" && !strings.HasSuffix("."+w.linkHost, "."+match[1]) {
		w.WriteString(" <small>")
		w.writeText("[→ " + sanitizeLine(w.linkHost, maxName) + "]")
		w.WriteString("</small>")
	}
	w.linkHost, w.linkText = "", ""
}

var dataImageRE = regexp.MustCompile(`^data:image/(?:png|jpe?g|gif|webp);base64,`)

// writeImageSrc writes the src attribute of an image, if the image is allowed.
func (w *pageWriter) writeImageSrc(src string) {
	switch img := w.page.findImage(src); {
	case img != nil:
		w.writeImageData(img.data)
	case dataImageRE.MatchString(src):
		w.writeAttr("src", src)
	case w.allowRemote:
		w.writeAttr("src", remoteImageURL(w.base, src))
	}
}

// writeImageData writes an image of the message as a src attribute. It is embedded as a data URL, because a frame
// with an opaque origin would not send the cookie needed to fetch it.
func (w *pageWriter) writeImageData(data []byte) {
	if len(data) > w.imageBudget {
		return
	}
	w.imageBudget -= len(data)
	w.WriteString(` src="data:` + sniffImageType(data) + ";base64,")
	encoder := base64.NewEncoder(base64.StdEncoding, w)
	encoder.Write(data)
	encoder.Close()
	w.WriteString(`"`)
}
