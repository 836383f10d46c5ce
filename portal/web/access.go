package web

import (
	"net/http"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Public wraps the handler of a page that requires no login.
func (s *Site) Public(h Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, MaxPublicFormBytes)
		req := s.newRequest(w, r)
		if err := h(req); err != nil {
			req.renderError(err)
		}
	}
}

// RequireLogin wraps the handler of a page that requires a session, and sets Request.Me. Users who must still set
// up two-factor authentication are redirected to its setup page.
func (s *Site) RequireLogin(h Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		req := s.newRequest(w, r)
		r.Body = http.MaxBytesReader(w, r.Body, MaxFormBytes)
		if req.Cookie(SessionCookie) == "" {
			req.redirectToLogin("")
			return
		}
		req.serve(func(req *Request) error {
			me, err := req.API.Me(req.Ctx)
			if err != nil {
				return err
			}
			req.Me = me
			if req.IsStaff() && !strings.HasPrefix(r.URL.Path, "/as/") {
				req.Lang = English // staff pages are not translated
			}
			if err := req.readPostedForm(); err != nil {
				return err
			}
			if req.WasSubmitted(r.PostForm.Get("once")) {
				return req.RedirectWithNote(req.Referrer("/"), Note{Kind: "look", Text: req.Text("frame.not-repeated")})
			}
			if req.InEmergencyInbox() {
				return s.serveInbox(req, h)
			}
			if me.Need && !strings.HasPrefix(r.URL.Path, "/me") {
				return req.Redirect("/me/factor")
			}
			return h(req)
		})
	}
}

// RequireStaff wraps the handler of a page for staff of any role. Other users get a "not found" error.
func (s *Site) RequireStaff(h Handler) http.HandlerFunc {
	return s.RequireLogin(func(req *Request) error {
		if !req.IsStaff() {
			return NotFound()
		}
		return h(req)
	})
}

// HandleStaff registers a page for staff of any role.
func (s *Site) HandleStaff(pattern string, h Handler) { s.Mux.HandleFunc(pattern, s.RequireStaff(h)) }

// HandleStaffForm registers a form for the staff who can use the given API operation; see wire.Me.Can. show handles GET
// and submit handles POST. show is nil if the form has no page of its own.
func (s *Site) HandleStaffForm(operation, path string, show, submit Handler) {
	if show != nil {
		s.HandleStaff("GET "+path, RequireOperation(operation, show))
	}
	s.HandleStaff("POST "+path, RequireOperation(operation, submit))
}

// RequireOperation wraps the handler of a page that is useless without the given API operation.
func RequireOperation(operation string, h Handler) Handler {
	return func(req *Request) error {
		if !req.Me.Can(operation) {
			return mail.Fail(mail.Denied, "your role cannot do this; ask an operator to make this change")
		}
		return h(req)
	}
}

// HandleCustomer registers a page about one account. The customer reaches it under /my. The customer's partner and
// staff see the same page under /as/LOGIN.
func (s *Site) HandleCustomer(pattern string, h Handler) {
	method, path := splitPattern(pattern)
	s.Mux.HandleFunc(method+" /my"+path, s.RequireLogin(func(req *Request) error {
		if req.Me.Account == "" {
			return NotFound()
		}
		req.Base = "/my"
		return h(req)
	}))
	s.Mux.HandleFunc(method+" /as/{account}"+path, s.RequireLogin(func(req *Request) error { return s.serveOnBehalf(req, h) }))
}

// HandleUser is like HandleCustomer, but hides the page from the reader role, which has access only to the quarantine
// of one address.
func (s *Site) HandleUser(pattern string, h Handler) {
	s.HandleCustomer(pattern, func(req *Request) error {
		if req.Me.Role == "reader" {
			return req.redirectToStart("/quarantine")
		}
		return h(req)
	})
}

// HandleOwner is like HandleUser, but also hides the page in a user mailbox.
func (s *Site) HandleOwner(pattern string, h Handler) {
	s.HandleUser(pattern, func(req *Request) error {
		switch {
		case req.Me.Address == "":
			return h(req)
		case req.IsStaff():
			return req.redirectToStart("/history")
		}
		return req.redirectToStart("/mail")
	})
}

// redirectToStart answers a request for a page that the user's role cannot see.
func (req *Request) redirectToStart(path string) error {
	if req.HTTP.Method != http.MethodGet {
		return NotFound()
	}
	return req.Redirect(req.Base + path)
}

// HasAccountPassword reports whether the user logs in with the password of an account or user mailbox.
func (req *Request) HasAccountPassword() bool {
	return req.Me.Role == "customer" || req.Me.Role == "mailbox"
}

// serveOnBehalf serves a customer's page to a partner or staff user.
func (s *Site) serveOnBehalf(req *Request, h Handler) error {
	login, err := mail.ParseLogin(req.HTTP.PathValue("account"))
	if err != nil {
		return NotFound()
	}
	req.Base = "/as/" + string(login)
	ownAPI := req.API
	req.API = ownAPI.For(login)
	me, err := req.API.Me(req.Ctx)
	if mail.KindOf(err) == mail.Denied && req.IsStaff() {
		req.Base, req.API = "", ownAPI
		if req.HTTP.Method != http.MethodGet {
			return err
		}
		return req.Render("view-as-customer", &ViewAsCustomerPage{Title: string(login), Current: "customers", Login: login})
	}
	if err != nil {
		return err
	}
	req.Me.Account, req.Me.Address, req.Me.Operations = me.Account, me.Address, me.Operations
	return h(req)
}

func splitPattern(pattern string) (method, path string) {
	method, path, _ = strings.Cut(pattern, " ")
	return method, path
}

// NotFound returns the error for a page that does not exist, or that the user's role cannot see.
func NotFound() error { return mail.Fail(mail.NotFound, "page not found") }

// ViewAsCustomerPage is the template data of the confirmation page that staff see before viewing a customer's
// portal.
type ViewAsCustomerPage struct {
	Frame
	Login mail.Login
}

// Size limits for posted forms, in bytes. Without them, files uploaded with a form could fill the disk.
const (
	MaxPublicFormBytes = 64 << 10
	MaxFormBytes       = 10 << 20
)

// FormGracePeriod is how long a login must still be recent when a form is shown, to leave time to fill it in.
const FormGracePeriod = 5 * time.Minute

// HasRecentLogin reports whether the login will still count as recent after FormGracePeriod.
func (req *Request) HasRecentLogin() bool { return time.Until(req.Me.RecentUntil) > FormGracePeriod }

// RequireRecentLogin wraps a handler so that a user who has not logged in recently is redirected to the login page. Use
// it for the empty form too, so that the user logs in before filling it in.
func RequireRecentLogin(h Handler) Handler {
	return func(req *Request) error {
		if req.Me.Session != "" && !req.HasRecentLogin() {
			req.redirectToLogin("again")
			return nil
		}
		return h(req)
	}
}
