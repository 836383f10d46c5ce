package login

import (
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// inboxCookieTTL is the lifetime of web.InboxCookie, which must outlast the session cookie.
const inboxCookieTTL = wire.MaxInboxLinkDays * 24 * time.Hour

// inboxPage is the template data of the page that opens an emergency inbox.
type inboxPage struct {
	web.Frame
	Code     string
	FromLink bool // the code came with the link, so the page has only a button
	Next     string
	Ended    bool    // the previous session has ended
	Error    string  // why the inbox was not opened
	Session  wire.Me // the session that opening the inbox would replace, if any
}

// showInboxForm shows a button for the code in a link, or a field for typing a code. It does not use the code, because
// chat programs fetch the links in a message.
func showInboxForm(req *web.Request) error {
	code := strings.Trim(req.HTTP.PathValue("code"), "/")
	return renderInboxForm(req, http.StatusOK, &inboxPage{Code: code, FromLink: code != "", Next: req.Query("next"), Ended: req.Query("ended") != ""})
}

func renderInboxForm(req *web.Request, status int, p *inboxPage) error {
	// With "no-referrer", browsers would send "Origin: null", and the form would fail the CSRF check without TLS.
	req.Writer.Header().Set("Referrer-Policy", "strict-origin")
	req.Writer.Header().Set("X-Robots-Tag", "noindex")
	if req.Cookie(web.SessionCookie) != "" {
		p.Session, _ = req.API.Me(req.Ctx) // the session may have ended
	}
	p.Title = req.Text("inbox.title")
	return req.RenderStatus("login-inbox", status, p)
}

func openInbox(req *web.Request) error {
	p := &inboxPage{Code: inboxCode(req.Form("code")), Next: req.Form("next")}
	if p.Code == "" {
		p.Error = req.Text("inbox.code-empty")
		return renderInboxForm(req, http.StatusUnprocessableEntity, p)
	}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{InboxCode: p.Code})
	if err != nil {
		p.Error = inboxErrorText(req, err)
		if p.Error == "" {
			return err
		}
		return renderInboxForm(req, wire.StatusOf(mail.KindOf(err)), p)
	}
	replaceSession(req, result)
	req.SetCookie(web.InboxCookie, "1", inboxCookieTTL)
	if next := web.LocalPath(p.Next); next != "/" {
		return req.Redirect(next)
	}
	return req.Redirect(web.InboxStartPath)
}

// inboxCode returns the code in a typed or pasted text, which may be a whole link.
func inboxCode(text string) string {
	if _, rest, isLink := strings.Cut(text, wire.InboxPath+"/"); isLink {
		text, _, _ = strings.Cut(rest, "?")
	}
	return strings.Trim(text, "/")
}

// inboxErrorText explains why an inbox was not opened. It returns "" for an unexpected error.
func inboxErrorText(req *web.Request, err error) string {
	if code := mail.CodeOf(err); accountErrors[code] != "" {
		return req.CodeText(code)
	}
	switch mail.KindOf(err) {
	case mail.Denied, mail.Invalid:
		return req.Text("inbox.code-wrong")
	case mail.Limit:
		return req.Text("inbox.code-limit")
	case mail.Unavailable:
		return req.Text("error.unavailable")
	}
	return ""
}
