package mailview

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"golang.org/x/net/html"

	"bsmtpd/api/wire"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/test/external"
	"bsmtpd/test/measure"
)

func open(raw string) *mimeparse.Message {
	return mimeparse.Open(strings.NewReader(raw), mimeparse.Primary)
}

func read(t testing.TB, raw string) (l wire.MailMessage) {
	t.Helper()
	if err := Read(open(raw), &l); err != nil {
		t.Fatal(err)
	}
	return l
}

var sanitizer = NewSanitizer()

// renderPage renders a raw message and returns the content of the HTML body element.
func renderPage(t testing.TB, raw string, remote bool) string {
	t.Helper()
	p, err := sanitizer.Page(open(raw))
	var b strings.Builder
	if err != nil || p.Write(&b, remote) != nil {
		t.Fatal(err)
	}
	return strings.TrimSuffix(strings.TrimPrefix(b.String(), pageHeader), "</body></html>\n")
}

func multipart(kind string, parts ...string) string {
	return "Content-Type: multipart/" + kind + "; boundary=" + kind + "\r\n\r\n--" + kind + "\r\n" + strings.Join(parts, "\r\n--"+kind+"\r\n") + "\r\n--" + kind + "--\r\n"
}

const (
	htmlHeader = "Content-Type: text/html\r\n\r\n"
	gifPart    = "Content-Type: application/octet-stream\r\nContent-ID: <a@b>\r\n\r\nGIF89a"
	svgPart    = "Content-Type: image/png\r\nContent-ID: <svg>\r\n\r\n<svg onload='x()'/>"
)

// safeSheetRE matches CSS without escapes, without at-rules other than @media, and without functions other than colors.
var safeSheetRE = regexp.MustCompile(`^(?:[^@(\\<]|@media [^{@\\<]*|(?:rgb|hsl)a?\()*$`)

// assertSafeHTML fails the test if page contains anything that a browser would execute or load.
func assertSafeHTML(t testing.TB, page string) {
	t.Helper()
	root, err := html.Parse(strings.NewReader(page))
	if err != nil {
		return // nested too deeply for this parser
	}
	for n := range root.Descendants() {
		if n.Type != html.ElementNode {
			continue
		}
		if n.Data == "style" && (n.FirstChild == nil || !safeSheetRE.MatchString(n.FirstChild.Data)) {
			t.Fatalf("unsafe style sheet in %.500s", page)
		}
		if n.Namespace != "" || slices.Contains(strings.Fields("script link meta base form input button iframe object embed video audio source"), n.Data) {
			t.Fatalf("<%s> in %.500s", n.Data, page)
		}
		for _, a := range n.Attr {
			scheme, _, _ := strings.Cut(a.Val, ":")
			if strings.HasPrefix(a.Key, "on") || a.Key == "srcset" || a.Key == "background" || a.Key == "src" && !dataImageRE.MatchString(a.Val) ||
				a.Key == "href" && !strings.HasPrefix(a.Val, "#") && !slices.Contains([]string{"http", "https", "mailto", "tel"}, scheme) ||
				a.Key == "style" && (strings.Contains(strings.ToLower(a.Val), "url(") || strings.Contains(a.Val, `\`)) {
				t.Fatalf("%s=%q in %.500s", a.Key, a.Val, page)
			}
		}
	}
}

var sanitizeCases = [][2]string{
	{`<b onclick="x()">a</b><script>x()</script><style>b{}</style>`, `<b>a</b>`},
	{`<svg><image href="https://spy.example/"/><a href="https://x.example">b</a></svg>a`, `a`},
	{`<base href="https://x.example"><meta http-equiv=refresh content=0><form action=/x><input>a</form>`, `a`},
	{`<a href=" JaVaScRiPt:x()">a</a><a href="/my/settings">b</a>`, `<a>a</a><a>b</a>`},
	{`<a href="https://www.bank.example/x" target=_top>bank.example</a>`, `<a href="https://www.bank.example/x" target="_blank" rel="noopener noreferrer">bank.example</a>`},
	{`<a href="http://bank.example@thief.example">https://<b>bank</b>.example/</a>`,
		`<a href="http://bank.example@thief.example" target="_blank" rel="noopener noreferrer">https://<b>bank</b>.example/</a> <small>[→ thief.example]</small>`},
	{`<p style="COLOR: rgb(1,2,3);background:url(//spy.example);position:fixed;background:\75rl(x)">`, `<p style="color:rgb(1,2,3)">`},
	{`<img src="https://spy.example/" srcset="https://spy.example/ 2x" alt="a"><td background="https://spy.example/">`, `<img alt="a"><td>`},
	{`<img src="cid:a%40b"><img src="cid:svg"><img src="data:image/svg+xml;base64,AA">`, `<img src="data:image/gif;base64,R0lGODlh"><img><img>`},
}

func TestSanitizeHTML(t *testing.T) {
	for _, c := range sanitizeCases {
		if got := renderPage(t, multipart("related", htmlHeader+c[0], gifPart, svgPart), false); got != c[1] {
			t.Errorf("%s\n got %s\nwant %s", c[0], got, c[1])
		}
	}
	tracker := htmlHeader + `<img src="http://spy.example/a"><img src="/my/">`
	if got := renderPage(t, tracker, true); got != `<img src="https://spy.example/a"><img>` || !read(t, tracker).Pictures {
		t.Errorf("with pictures: %s", got)
	}
}

func FuzzPage(f *testing.F) {
	for _, c := range sanitizeCases {
		f.Add(multipart("related", htmlHeader+c[0], gifPart))
	}
	f.Fuzz(func(t *testing.T, text string) {
		assertSafeHTML(t, renderPage(t, text, false))
		read(t, text)
	})
}

func TestDisplayedText(t *testing.T) {
	both := multipart("alternative", "\r\nplain", htmlHeader+"<p>rich")
	for _, c := range []struct{ name, message, text, page string }{
		{"two forms and a footer", multipart("mixed", both, "\r\nfoot <er>"), "plain\n\nfoot <er>", "<p>rich<pre>foot &lt;er&gt;</pre>"},
		{"an empty plain form", multipart("alternative", "\r\n ", htmlHeader+"<p>rich"), "rich", "<p>rich"},
		{"a charset", "Content-Type: text/html; charset=koi8-r\r\n\r\n\xc4\xc1", "да", "да"},
		{"none", htmlHeader + "caf\xe9", "café", "café"},
		{"no such boundary", "Content-Type: multipart/mixed; boundary=x\r\n\r\nall the same", "all the same", "<pre>all the same</pre>"},
		{"a message in it", "Content-Type: message/rfc822\r\n\r\nSubject: in\r\n\r\nner", "----------\nSubject: in\n\nner", "<pre>----------\nSubject: in</pre><pre>ner</pre>"},
	} {
		if text, page := read(t, c.message).Text, renderPage(t, c.message, false); text != c.text || page != c.page {
			t.Errorf("%s: %q and %q", c.name, text, page)
		}
	}
	l := read(t, "From: =?utf-8?q?Bank=0D=0A=E2=80=AE?= <x@thief.example>\r\nContent-Disposition: attachment; filename=\"../a\u202efdp.exe\"\r\n\r\nMZ")
	if l.From.Name != "Bank" || len(l.Files) != 1 || l.Files[0].Name != "_afdp.exe" {
		t.Errorf("%+v", l)
	}
}

func TestRealMailShowsSomething(t *testing.T) {
	for _, dir := range []string{"ham", "spam", "mime-enmime", "mime-rspamd"} {
		filepath.WalkDir(external.Path(t, "corpus/"+dir), func(path string, _ fs.DirEntry, _ error) error {
			data, err := os.ReadFile(path)
			if err != nil {
				return nil // a directory
			}
			text := string(data)
			l := read(t, text)
			assertSafeHTML(t, renderPage(t, text, false))
			view, _ := open(text).Summarize()
			hasText := slices.ContainsFunc(view.Texts, func(t mimeparse.Text) bool { return strings.TrimSpace(t.Text) != "" })
			if !utf8.ValidString(l.Text+l.Subject) || hasText && l.Text == "" {
				t.Errorf("%s reads %.100q", path, l.Text)
			}
			for _, f := range l.Files {
				if content, name := Attachment(open(text), f.Part); content == nil || name != f.Name {
					t.Errorf("%s: %+v is %q", path, f, name)
				}
			}
			return nil
		})
	}
}

func TestALargeMessageTakesLittleMemory(t *testing.T) {
	large := func() *mimeparse.Message {
		all := []io.Reader{strings.NewReader(strings.TrimSuffix(multipart("related", htmlHeader+`<img src="cid:a@b">`, gifPart), "--related--\r\n"))}
		megabyte := strings.Repeat(strings.Repeat("x", 1022)+"\r\n", 1024)
		for range 50 {
			all = append(all, strings.NewReader(megabyte))
		}
		return mimeparse.Open(io.MultiReader(all...), mimeparse.Primary)
	}
	var l wire.MailMessage
	cost := measure.Cold(t, 1, func() {
		if err := Read(large(), &l); err != nil || l.Files[0].Size < 50<<20 {
			t.Errorf("Read returned the files %+v and error %v", l.Files, err)
		}
		if p, err := sanitizer.Page(large()); err != nil || len(p.images) != 0 {
			t.Errorf("Page included the image or failed: %v", err)
		}
	})
	measure.AtMost(t, "allocated bytes", cost.Bytes, 22<<20)
	repeated := multipart("related", htmlHeader+strings.Repeat(`<img src="cid:a@b">`, 100), gifPart+strings.Repeat("x", 1<<20))
	if n := len(renderPage(t, repeated, false)); n > 2*maxImageBytes {
		t.Errorf("an image that is repeated a hundred times renders as %d bytes", n)
	}
}
