package web

import (
	"net/http"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Public is for pages that everybody sees.
func (s *Site) Public(p Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, MaxPublicFormBytes)
		v := s.begin(w, r)
		if err := p(v); err != nil {
			v.fail(err)
		}
	}
}

// RequireLogin is for pages of people who have logged in.
func (s *Site) RequireLogin(p Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, MaxFormBytes)
		v := s.begin(w, r)
		if v.Cookie(SessionCookie) == "" {
			v.toLogIn("")
			return
		}
		v.serve(func(v *Request) error {
			me, err := v.API.Me(v.Ctx)
			if err != nil {
				return err
			}
			v.Me = me
			if v.IsStaff() && !strings.HasPrefix(r.URL.Path, "/as/") {
				v.Lang = English // these pages have no other
			}
			if me.Need && !strings.HasPrefix(r.URL.Path, "/me") {
				return v.Redirect("/me/factor")
			}
			return p(v)
		})
	}
}

// RequireStaff is for pages of the provider's people.
func (s *Site) RequireStaff(p Handler) http.HandlerFunc {
	return s.RequireLogin(func(v *Request) error {
		if !v.IsStaff() {
			return NotFound()
		}
		return p(v)
	})
}

// HandleStaff adds a page of the provider's people.
func (s *Site) HandleStaff(pattern string, p Handler) { s.Mux.HandleFunc(pattern, s.RequireStaff(p)) }

// HandleOperatorForm adds a page with a form that changes something, and what the form does. Who may only look
// does not get to see the form.
func (s *Site) HandleOperatorForm(path string, show, do Handler) {
	operators := func(p Handler) Handler {
		return func(v *Request) error {
			if v.Me.Role != "operator" {
				return mail.Fail(mail.Denied, NameOf(v.Me.Name)+" does not have the operator role; ask an operator to make this change")
			}
			return p(v)
		}
	}
	if show != nil {
		s.HandleStaff("GET "+path, operators(show))
	}
	s.HandleStaff("POST "+path, operators(do))
}

// HandleCustomer adds a page about one account: under /my for its customer, and under /as/LOGIN for a partner
// who brought him, and for the provider's people, who see what he sees.
func (s *Site) HandleCustomer(pattern string, p Handler) {
	method, path := cut(pattern)
	s.Mux.HandleFunc(method+" /my"+path, s.RequireLogin(func(v *Request) error {
		if v.Me.Account == "" {
			return NotFound()
		}
		v.Base = "/my"
		return p(v)
	}))
	s.Mux.HandleFunc(method+" /as/{account}"+path, s.RequireLogin(func(v *Request) error { return s.onBehalf(v, p) }))
}

// HandleOwner adds a customer's page that whoever reads a single address of his does not see.
func (s *Site) HandleOwner(pattern string, p Handler) {
	s.HandleCustomer(pattern, func(v *Request) error {
		if v.Me.Role == "reader" {
			if v.HTTP.Method != http.MethodGet {
				return NotFound()
			}
			return v.Redirect(v.Base + "/quarantine")
		}
		return p(v)
	})
}

// onBehalf shows a customer's page to somebody else.
func (s *Site) onBehalf(v *Request, p Handler) error {
	login, err := mail.ParseLogin(v.HTTP.PathValue("account"))
	if err != nil {
		return NotFound()
	}
	v.Base = "/as/" + string(login)
	all := v.API
	v.API = all.For(login)
	me, err := v.API.Me(v.Ctx)
	if mail.KindOf(err) == mail.Denied && v.IsStaff() {
		v.Base, v.API = "", all
		if v.HTTP.Method != http.MethodGet {
			return err
		}
		return v.Render("visit", &ViewAsCustomerPage{Frame: Frame{Title: string(login), Current: "customers"}, Login: login})
	}
	if err != nil {
		return err
	}
	v.Me.Account = me.Account
	return p(v)
}

func cut(pattern string) (method, path string) {
	method, path, _ = strings.Cut(pattern, " ")
	return method, path
}

// NotFound returns the error for a page that does not exist, or that the user's role cannot see.
func NotFound() error { return mail.Fail(mail.NotFound, "page not found") }

// ViewAsCustomerPage asks before somebody looks at a customer's pages.
type ViewAsCustomerPage struct {
	Frame
	Login mail.Login
}

// Bounds of forms, in bytes. Without them files that somebody sends along with one would fill the disk.
const (
	MaxPublicFormBytes = 64 << 10
	MaxFormBytes       = 10 << 20
)

// FormTime is how long a login must still be recent when a form is shown, to leave time to fill it in.
const FormTime = 5 * time.Minute

// HasRecentLogin reports whether the login will still count as recent after FormTime.
func (v *Request) HasRecentLogin() bool { return time.Until(v.Me.RecentUntil) > FormTime }

// RequireRecentLogin asks for the password again before a page whose form needs a new log-in.
func (v *Request) RequireRecentLogin(p Handler) error {
	if v.Me.Session != "" && !v.HasRecentLogin() {
		v.toLogIn("again")
		return nil
	}
	return p(v)
}
