package web

import (
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
)

// InboxStartPath is the path of the message list of an emergency inbox.
const InboxStartPath = "/my/mail"

// HandleUserOrInbox is like HandleUser, but also shows the page in an emergency inbox. Every other page that requires
// a login redirects the holder of an inbox link to InboxStartPath.
func (s *Site) HandleUserOrInbox(pattern string, h Handler) {
	method, path := splitPattern(pattern)
	s.inboxPatterns = append(s.inboxPatterns, method+" /my"+path)
	s.HandleUser(pattern, h)
}

// InEmergencyInbox reports whether the user holds an inbox link.
func (req *Request) InEmergencyInbox() bool { return req.Me.Role == wire.RoleInbox }

// InEmergencyInbox reports whether the user holds an inbox link.
func (f *Frame) InEmergencyInbox() bool { return f.Me.Role == wire.RoleInbox }

// serveInbox serves a page to the holder of an inbox link, if it was registered with HandleUserOrInbox.
func (s *Site) serveInbox(req *Request, h Handler) error {
	if !slices.Contains(s.inboxPatterns, req.HTTP.Pattern) {
		return req.RedirectToInbox()
	}
	return h(req)
}

// RedirectToInbox answers a request for something that an emergency inbox does not have. The message list then says
// that a posted form, such as one from an earlier session in the same browser, had no effect.
func (req *Request) RedirectToInbox() error {
	if req.HTTP.Method == http.MethodPost {
		req.SetNote(Note{Kind: "look", Text: req.Text("inbox.not-possible")})
	}
	return req.Redirect(InboxStartPath)
}

// OffersInboxLinks reports whether a page about an account should link to its inbox links. They need portal.url, and
// cover only addresses whose mail is pushed.
func (req *Request) OffersInboxLinks(account *wire.AccountInfo) bool {
	isPushed := func(d wire.Domain) bool { return d.Kind == "" }
	return req.Me.Can("create-inbox-links") && req.Site.Settings().URL != "" && slices.ContainsFunc(account.Domains, isPushed)
}

// LogPath returns the path of a request for the log, without the code of an inbox link.
func LogPath(r *http.Request) string {
	if strings.HasPrefix(r.URL.Path, wire.InboxPath+"/") {
		return wire.InboxPath + "/CODE"
	}
	return r.URL.Path
}
