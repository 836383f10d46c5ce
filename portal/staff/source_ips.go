package staff

import (
	"net/netip"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerSourceIPs registers the staff pages that list the source IPs of pushes and announce new ones to customers
// in advance.
func registerSourceIPs(s *web.Site) {
	s.HandleStaff("GET /cluster/sources", showSourceIPs)
	s.HandleStaffForm("announce", "/cluster/sources/announce", confirmAnnouncement, announce)
	s.HandleStaffForm("withdraw", "/cluster/sources/withdraw", showWithdrawal, withdrawAnnouncement)
}

// sourceIPsPage is the template data of the list of source IPs and announcements.
type sourceIPsPage struct {
	web.Frame
	Sources       wire.Sources
	Announcements []wire.Announcement
	Fields        web.Fields
}

func loadSourceIPsPage(req *web.Request) (*sourceIPsPage, error) {
	p := &sourceIPsPage{Title: "Delivery source IPs", Current: "cluster", Fields: web.NewFields()}
	var err error
	if p.Sources, err = req.API.Sources(req.Ctx); err != nil {
		return nil, err
	}
	p.Announcements, err = req.API.Announcements(req.Ctx)
	return p, err
}

func showSourceIPs(req *web.Request) error {
	p, err := loadSourceIPsPage(req)
	if err != nil {
		return err
	}
	return req.Render("source-ips", p)
}

func renderSourceIPsError(req *web.Request, formErr error) error {
	p, err := loadSourceIPsPage(req)
	if err != nil {
		return err
	}
	req.HTTP.ParseForm()
	p.Fields = web.Fields{Values: req.HTTP.Form}
	if mail.CodeOf(formErr) == mail.CodeConfirmationRequired { // a checkbox replaces the flag
		text := strings.Replace(formErr.Error(), "use --force", "select “Allow less than two weeks’ notice”", 1) //textmatch: layout
		formErr = mail.Fail(mail.KindOf(formErr), text)
	}
	return req.RenderFormError("source-ips", p, &p.Fields, formErr)
}

// parseAnnouncement reads an announcement from the form.
func parseAnnouncement(req *web.Request) wire.PutAnnouncement {
	return wire.PutAnnouncement{Addresses: strings.FieldsFunc(req.HTTP.FormValue("addresses"), func(r rune) bool { return r == ' ' || r == ',' || r == '\n' || r == '\r' }),
		From: strings.TrimSpace(req.HTTP.FormValue("from")), Soon: req.HTTP.FormValue("soon") != "", Reason: req.Form("reason")}
}

// confirmAnnouncement shows how many customers would be notified and asks for confirmation.
func confirmAnnouncement(req *web.Request) error {
	put := parseAnnouncement(req)
	put.DryRun = true
	a, err := req.API.Announce(req.Ctx, put)
	if err != nil {
		return renderSourceIPsError(req, err)
	}
	f := web.Formatter{Lang: web.English}
	recipients := plural(a.Customers, "customer")
	day, addrs := f.Day(a.From), strings.Join(a.Addresses, " and ")
	p := &confirmationPage{Current: "cluster", Heading: "Notify " + recipients + "?", Action: "/cluster/sources/announce", Back: "/cluster/sources",
		Hidden: [][2]string{{"addresses", strings.Join(a.Addresses, " ")}, {"from", a.From}, {"soon", req.HTTP.FormValue("soon")}},
		Effects: []string{"The notification says that starting " + day + ", mail is also delivered from " + addrs + ", and asks the customer to update their firewall.",
			"Notifications are sent gradually, a few thousand per hour.", "The customer portal and its firewall snippets are updated immediately."},
		Undo: "Withdraw the announcement to stop further notifications. Those already sent cannot be recalled.", Reason: "Reason", Label: "Notify " + recipients}
	if a.Silent+a.Closed > 0 {
		p.Effects = append(p.Effects, "Not notified: "+plural(a.Silent, "customer")+" without a contact address and "+plural(a.Closed, "customer")+" with a disabled account.")
	}
	return renderConfirmation(req, p, nil)
}

func announce(req *web.Request) error {
	a, err := req.API.Announce(req.Ctx, parseAnnouncement(req))
	if err != nil {
		return renderSourceIPsError(req, err)
	}
	return req.RedirectWithNote("/cluster/sources", web.Note{Kind: "ok", Text: "Notifying " + plural(a.Customers, "customer") + ". Progress is shown below.",
		Undo: "/cluster/sources/withdraw?" + url.Values{"address": a.Addresses[:min(1, len(a.Addresses))]}.Encode(), UndoLabel: "Withdraw…"})
}

func confirmWithdrawal(req *web.Request, formErr error) error {
	address := req.HTTP.FormValue("address")
	return renderConfirmation(req, &confirmationPage{Current: "cluster", Heading: "Withdraw the announcement of " + address + "?", Action: "/cluster/sources/withdraw", Back: "/cluster/sources", Hidden: [][2]string{{"address", address}},
		Effects: []string{"No further notifications are sent, and the address is removed from the customer portal.", "Customers already notified get no follow-up. The extra firewall entry is harmless as long as you own the address."},
		Undo:    "Announce the address again. This notifies all customers, including those already notified.", Reason: "Reason", Label: "Withdraw"}, formErr)
}

func showWithdrawal(req *web.Request) error { return confirmWithdrawal(req, nil) }

func withdrawAnnouncement(req *web.Request) error {
	address := req.Form("address")
	if _, err := netip.ParseAddr(address); err != nil {
		return confirmWithdrawal(req, mail.Fail(mail.Invalid, "invalid IP address"))
	}
	if err := req.API.Withdraw(req.Ctx, address, req.Form("reason")); err != nil {
		return confirmWithdrawal(req, err)
	}
	return req.Confirm("/cluster/sources", "Announcement of "+address+" withdrawn.")
}
