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
	maxSource   = 1 << 20 // bytes of HTML
	maxPictures = 6 << 20 // bytes of its own pictures that are kept; and that are written, for one may stand many times
	maxLinkText = 300     // bytes that are looked at
)

// pageTop is white in the dark, too: mail says the colour of its letters, and not that of its paper.
const pageTop = `<!doctype html><html><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">` +
	`<meta name="referrer" content="no-referrer"><meta http-equiv="x-dns-prefetch-control" content="off"><title>Mail</title><style>` +
	`body{margin:1rem;background:#fff;color:#17232a;font:1rem/1.5 system-ui,sans-serif;overflow-wrap:break-word}` +
	`img{max-width:100%;object-fit:contain}pre{white-space:pre-wrap}blockquote{margin-left:0;padding-left:1rem;border-left:3px solid #dde4e7}` +
	`</style></head><body>`

// Cleaner makes HTML harmless. It is the first of two walls; wire.LetterPolicy is the other. Many may use
// one at a time.
type Cleaner struct{ policy *bluemonday.Policy }

// NewCleaner makes one that leaves text, tables, links and pictures. Their addresses and styles are
// looked at once more while the page is written.
func NewCleaner() *Cleaner {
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
	return &Cleaner{p}
}

// Page is a message that is ready to be written as HTML.
type Page struct {
	cleaner  *Cleaner
	pieces   []piece
	pictures map[string][]byte // by Content-ID
	cut      bool
}

// Page reads a message, of which no part was asked for yet.
func (c *Cleaner) Page(m *mimeparse.Message) (*Page, error) {
	page := &Page{cleaner: c, pictures: map[string][]byte{}}
	text, room := maxSource, maxPictures
	for p := range walk(m) {
		had := len(page.pieces)
		if p.inner && text > 0 {
			page.pieces = append(page.pieces, p.heading())
		}
		id := strings.Trim(p.Header.Get("Content-ID"), "<> ")
		switch {
		case p.isRead() && text <= 0:
			page.cut = true
		case p.isRead() && p.Type == "text/html":
			source, whole := p.ReadHTML(text)
			page.pieces, page.cut = append(page.pieces, piece{text: source, html: true, group: p.group}), page.cut || !whole
		case p.isRead():
			page.pieces = append(page.pieces, piece{text: p.ReadText(min(text, maxText)).Text, group: p.group, stray: p.Kind == mimeparse.Outside})
		case id != "" && len(id) <= maxName && page.pictures[id] == nil && pictureType(p.Peek(16)) != "":
			if data, _ := io.ReadAll(io.LimitReader(p, int64(room)+1)); len(data) <= room { // the message has the error
				page.pictures[id], room = data, room-len(data)
			}
		}
		for _, one := range page.pieces[had:] {
			text -= len(one.text)
		}
	}
	return page, m.Err()
}

// pictureType goes by how a picture begins, not by what its sender says. Empty: it is none that is only
// a picture; an SVG is a document.
func pictureType(data []byte) string {
	if t := http.DetectContentType(data); slices.Contains([]string{"image/png", "image/jpeg", "image/gif", "image/webp"}, t) {
		return t
	}
	return ""
}

// Write writes it. Without remotePictures nothing in it names a place from which a browser would load.
func (p *Page) Write(to io.Writer, remotePictures bool) error {
	w := &pageWriter{Writer: bufio.NewWriter(to), pictures: p.pictures, remote: remotePictures, room: maxPictures}
	w.WriteString(pageTop)
	for _, one := range choose(p.pieces, true) {
		if one.html {
			w.clean(p.cleaner.policy.Sanitize(one.text))
		} else {
			w.WriteString("<pre>" + html.EscapeString(one.text) + "</pre>")
		}
	}
	if p.cut {
		w.WriteString("<hr><p>[…]</p>")
	}
	w.WriteString("</body></html>\n")
	return w.Flush()
}

// pageWriter keeps its first error for Flush.
type pageWriter struct {
	*bufio.Writer
	pictures map[string][]byte
	remote   bool
	room     int

	host, says string // of the link that has begun
}

// clean writes what the policy has left. Every address in the page is one that is written here.
func (w *pageWriter) clean(source string) {
	z := html.NewTokenizer(strings.NewReader(source))
	for z.Next() != html.ErrorToken {
		switch t := z.Token(); t.Type {
		case html.StartTagToken, html.SelfClosingTagToken:
			w.begin(t)
		case html.EndTagToken:
			w.WriteString(t.String())
			if t.Data == "a" {
				w.endLink()
			}
		case html.TextToken:
			w.WriteString(t.String())
			if w.host != "" {
				w.says += t.Data[:min(len(t.Data), maxLinkText-len(w.says))]
			}
		}
	}
	w.endLink()
}

func (w *pageWriter) attribute(name, value string) {
	if value != "" {
		w.WriteString(" " + name + `="` + html.EscapeString(value) + `"`)
	}
}

func (w *pageWriter) begin(t html.Token) {
	if t.Data == "a" {
		w.endLink()
	}
	w.WriteString("<" + t.Data)
	had := map[string]bool{}
	for _, a := range t.Attr {
		if had[a.Key] {
			continue
		}
		switch had[a.Key] = true; a.Key {
		case "style":
			w.attribute("style", style(a.Val))
		case "href":
			w.link(a.Val)
		case "src":
			w.picture(strings.TrimSpace(a.Val))
		default:
			w.attribute(a.Key, a.Val)
		}
	}
	w.WriteString(">")
}

func (w *pageWriter) link(address string) {
	u, err := url.Parse(strings.TrimSpace(address))
	if err != nil || !(u.Scheme == "mailto" || u.Scheme == "tel" || (u.Scheme == "http" || u.Scheme == "https") && u.Host != "") {
		return
	}
	w.attribute("href", u.String())
	w.WriteString(` target="_blank" rel="noopener noreferrer"`)
	w.host = strings.ToLower(u.Hostname())
}

var aSite = regexp.MustCompile(`^(?:https?://)?(?:www\.)?([\pL\pN-]+(?:\.[\pL\pN-]+)*\.\pL{2,})(?:[/:?#]|$)`)

// endLink tells where a link leads whose text names another site.
func (w *pageWriter) endLink() {
	if said := aSite.FindStringSubmatch(strings.ToLower(line(w.says, maxLinkText))); said != nil && !strings.HasSuffix("."+w.host, "."+said[1]) {
		w.WriteString(" <small>[→ " + html.EscapeString(line(w.host, maxName)) + "]</small>")
	}
	w.host, w.says = "", ""
}

var aPicture = regexp.MustCompile(`^data:image/(?:png|jpeg|gif|webp);base64,`)

// picture puts the message's own into the page: a frame without an origin sends no cookie for them.
func (w *pageWriter) picture(address string) {
	switch scheme, id, _ := strings.Cut(address, ":"); {
	case strings.EqualFold(scheme, "cid"):
		data := w.pictures[id]
		if plain, err := url.PathUnescape(id); data == nil && err == nil { // RFC 2392 section 2
			data = w.pictures[plain]
		}
		if data == nil || len(data) > w.room {
			return
		}
		w.room -= len(data)
		w.WriteString(` src="data:` + pictureType(data) + ";base64,")
		encoded := base64.NewEncoder(base64.StdEncoding, w)
		encoded.Write(data)
		encoded.Close()
		w.WriteString(`"`)
	case aPicture.MatchString(address):
		w.attribute("src", address)
	case w.remote:
		w.attribute("src", remote(address))
	}
}

// remote is the address of a picture elsewhere, by TLS; empty: it is none.
func remote(address string) string {
	u, err := url.Parse(strings.TrimSpace(address))
	if err != nil || u.Host == "" || u.Scheme != "" && u.Scheme != "http" && u.Scheme != "https" {
		return ""
	}
	u.Scheme = "https"
	return u.String()
}

var (
	aProperty = regexp.MustCompile(`^(?:(?:background|border|font|list-style|margin|padding|text)(?:-[a-z-]+)?|(?:max-|min-)?(?:width|height)|` +
		`clear|color|direction|display|float|letter-spacing|line-height|opacity|overflow|table-layout|vertical-align|visibility|white-space|word-break)$`)
	// Brackets stand behind the names of colours alone, so nothing is loaded or reckoned.
	aValue = regexp.MustCompile(`^(?:[\pL\pN\s#%,.'"!/_-]|(?:rgb|hsl)a?\([\d\s%,./]*\))+$`)
)

// style keeps what says how something looks.
func style(all string) string {
	var kept []string
	for one := range strings.SplitSeq(all, ";") {
		name, value, _ := strings.Cut(one, ":")
		if name = strings.ToLower(strings.TrimSpace(name)); aProperty.MatchString(name) && aValue.MatchString(value) {
			kept = append(kept, name+":"+strings.TrimSpace(value))
		}
	}
	return strings.Join(kept, ";")
}
