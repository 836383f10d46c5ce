// Package inbox serves the portal page on which an account's owner or an operator creates, lists and revokes the links
// to emergency inboxes. The holder of a link opens it in package login, and uses the webmail of package customer.
package inbox

import (
	"net/http"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const (
	pagePath     = "/inbox-links"
	linksPerPage = 100
)

// Register adds the page under both the customer and the staff paths.
func Register(s *web.Site) {
	s.HandleOwner("GET "+pagePath, web.RequireOperation("list-inbox-links", showLinks))
	s.HandleOwner("POST "+pagePath, createLinks)
	s.HandleOwner("POST "+pagePath+"/revoke", revokeLinks)
	s.HandleStaffForm("create-inbox-links", "/customers/{login}"+pagePath, showLinks, createLinks)
	s.HandleStaffForm("revoke-inbox-links", "/customers/{login}"+pagePath+"/revoke", nil, revokeLinks)
}

// page is the common template data of the list and the result page.
type page struct {
	web.Frame
	Login   mail.Login // the account
	PageURL string     // URL of the account's list of links
}

func newPage(req *web.Request) page {
	p := page{Title: req.Text("inbox.title"), Current: "settings", Login: req.Login(), PageURL: req.Base + pagePath}
	if req.Base == "" {
		p.Login = mail.Login(req.HTTP.PathValue("login"))
		p.Current = "customers"
		p.PageURL = "/customers/" + string(p.Login) + pagePath
	}
	return p
}

// listPage is the template data of the form for new links and the list of valid ones.
type listPage struct {
	page
	Fields    web.Fields
	CanCreate bool // see web.Request.OffersInboxLinks
	HasURL    bool // portal.url is set
	Links     []wire.InboxLink
	Total     int // links on all pages
	Pager     web.Pager
}

// DayChoices returns the lifetimes that a link can have, in days.
func (*listPage) DayChoices() (days []int) {
	for n := range wire.MaxInboxLinkDays {
		days = append(days, n+1)
	}
	return days
}

func showLinks(req *web.Request) error {
	return renderLinks(req, http.StatusOK, web.NewFields("days", strconv.Itoa(wire.DefaultInboxLinkDays)))
}

func renderLinks(req *web.Request, status int, fields web.Fields) error {
	p := &listPage{page: newPage(req), Fields: fields, HasURL: req.Site.Settings().URL != ""}
	account, err := req.API.Account(req.Ctx, p.Login)
	if err != nil {
		return err
	}
	list, err := req.API.InboxLinks(req.Ctx, p.Login)
	if err != nil {
		return err
	}
	p.CanCreate = req.OffersInboxLinks(&account)
	p.Total = len(list.Links)
	p.Links, p.Pager, err = web.Paginate(req, p.PageURL, web.Items(list.Links), linksPerPage)
	if err != nil {
		return err
	}
	return req.RenderStatus("inbox-links", status, p)
}

func revokeLinks(req *web.Request) error {
	p := newPage(req)
	result, err := req.API.RevokeInboxLinks(req.Ctx, p.Login, wire.InboxLinkSelection{ID: req.Form("id"), All: req.Form("all") != ""})
	alreadyEnded := mail.KindOf(err) == mail.NotFound
	if err != nil && !alreadyEnded {
		return err
	}
	if result.Revoked == 0 {
		return req.Caution(p.PageURL, req.Text("inbox-links.already-ended"))
	}
	return req.Confirm(p.PageURL, req.Text("inbox-links.revoked", "count", result.Revoked))
}
