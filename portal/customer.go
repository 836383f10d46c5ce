package portal

import (
	"net/http"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/mail"
)

func cut(pattern string) (method, path string) {
	method, path, _ = strings.Cut(pattern, " ")
	return method, path
}

func noPage() error { return mail.Fail(mail.NotFound, "page not found") }

// onBehalf shows a customer's page to somebody else.
func (s *Server) onBehalf(v *visit, p page) error {
	login, err := mail.ParseLogin(v.r.PathValue("account"))
	if err != nil {
		return noPage()
	}
	v.base = "/as/" + string(login)
	all := v.api
	v.api = all.For(login)
	me, err := v.api.Me(v.ctx)
	if mail.KindOf(err) == mail.Denied && v.isStaff() {
		v.base, v.api = "", all
		if v.r.Method != http.MethodGet {
			return err
		}
		return v.show("visit", &visitPage{Frame: Frame{Title: string(login), Current: "customers"}, Login: login})
	}
	if err != nil {
		return err
	}
	v.me.Account = me.Account
	return p(v)
}

// visitPage asks before somebody looks at a customer's pages.
type visitPage struct {
	Frame
	Login mail.Login
}

// visit lets the visitor's session see a customer's pages.
func startVisit(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.Visit(v.ctx, login, v.form("reason")); err != nil {
		return err
	}
	return v.goTo("/as/" + string(login) + "/")
}

func (s *Server) customerPages() {
	s.mux.HandleFunc("GET /partner", s.known(partner))
	s.owner("GET /{$}", customerHome)
	s.owner("POST /try", customerTry)
	s.owner("GET /domains", customerDomains)
	s.owner("GET /domains/{domain}", customerDomain)
	s.mailPages()
	s.mirrorPages()
	s.owner("GET /history", customerHistory)
	s.owner("GET /history/{id}", customerWay)
	s.customer("GET /quarantine", customerQuarantine)
	s.customer("POST /quarantine", customerJudge)
	s.customer("GET /quarantine/{id}", customerKept)
	s.owner("GET /quarantine/back", customerBackPage)
	s.owner("POST /quarantine/back", customerBack)
	s.owner("GET /filter", customerFilter)
	s.owner("POST /filter", customerSetFilter)
	s.owner("GET /senders", customerSenders)
	s.owner("POST /senders", customerPutSender)
	s.owner("GET /sending", customerSending)
	s.owner("POST /sending/secret", customerSecret)
	s.customerPort25Pages()
	s.owner("GET /setup", customerSetup)
	s.owner("GET /usage", customerUsage)
	s.owner("GET /settings", customerSettings)
	s.owner("POST /settings", customerSetContact)
	s.owner("POST /route", customerSetRoute)
	s.owner("GET /order", customerOrderPage)
	s.owner("POST /order", customerOrder)
	s.owner("GET /trail", customerTrail)
	s.owner("GET /domains/{domain}/addresses", customerAddresses)
	s.owner("POST /domains/{domain}/addresses", customerSetAddresses)
}

// owner adds a customer's page that whoever reads a single address of his does not see.
func (s *Server) owner(pattern string, p page) {
	s.customer(pattern, func(v *visit) error {
		if v.me.Role == "reader" {
			if v.r.Method != http.MethodGet {
				return noPage()
			}
			return v.goTo(v.base + "/quarantine")
		}
		return p(v)
	})
}

// login is whose pages these are.
func (v *visit) login() mail.Login { return v.me.Account }

// clientPage is a stretch of a list.
func clientPage(after string, limit int) client.Page { return client.Page{After: after, Limit: limit} }

// listOf chooses the account's own entries in the lists of senders.
func listOf(v *visit) client.ListFilter { return client.ListFilter{Account: string(v.login())} }
