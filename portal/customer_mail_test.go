package portal

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// Message content and folder names are untrusted, and must be displayed as plain text.
func TestUntrustedTextIsEscapedInWebmail(t *testing.T) {
	mbox, msg := hostileValue[wire.Mailbox](), hostileValue[wire.MailMessage]()
	mbox.Folders = append(mbox.Folders, wire.MailFolder{ID: 1, Name: hostile, Use: wire.UseTrash})
	msg.Text += " https://else.example/'" + hostile
	const base = " /accounts/jansen/mail"
	fx := newFixture(t, map[string]any{"GET" + base: mbox, "GET" + base + "/folders/1/letters": hostileValue[wire.MailList](), "GET" + base + "/folders/3/letters/3": msg, "GET" + base + "/draft": hostileValue[wire.Draft](),
		"POST" + base + "/send": wire.Problem{Status: 422, Detail: hostile}, "POST" + base + "/folders": wire.Problem{Status: 422, Detail: hostile}})
	fx.role, fx.account = "customer", "jansen"
	const script = "<script>alert(1)</script></textarea><b>x"
	for path, form := range map[string]url.Values{
		"/my/mail": nil, "/my/mail/1?after=9&q=" + url.QueryEscape(script): nil, "/my/mail/3/3": nil, "/my/mail/3/3?text=1": nil, "/my/mail/write?folder=3&uid=3&form=1": nil,
		"/my/mail/write": {"to": {script}, "text": {script}}, "/my/mail/folders": {"name": {script}}, "/my/mail/1": {"do": {"trash"}, "uid": {script}, "back": {script}},
	} {
		code, text, h := fx.request(path, form)
		if code != http.StatusOK && code != http.StatusUnprocessableEntity {
			t.Errorf("%s: %d %s", path, code, text[max(0, len(text)-900):])
		}
		for _, bad := range []string{"<script>alert", "<b>x", "ZgotmplZ", " style", "\u202e", "\u0007"} {
			if bad == "\u202e" { // form fields echo their input unchanged
				text = attrValuePattern.ReplaceAllString(text, "")
			}
			if i := strings.Index(text, bad); i >= 0 {
				t.Errorf("%s has %q: %s", path, bad, text[max(0, i-200):min(len(text), i+60)])
			}
		}
		if got := h.Get("Content-Security-Policy"); !strings.HasPrefix(got, web.ContentSecurityPolicy) || strings.Contains(got, "frame-src") != (path == "/my/mail/3/3") {
			t.Errorf("%s: %s", path, got)
		}
	}
}
