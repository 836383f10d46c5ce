package staff

import (
	"net/netip"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// From where customers get their mail, and letters to them before that changes.
func sourcesPages(s *web.Site) {
	s.HandleStaff("GET /cluster/sources", sourcesPage)
	s.HandleOperatorForm("/cluster/sources/announce", announcePage, announce)
	s.HandleOperatorForm("/cluster/sources/withdraw", withdrawPage, withdraw)
}

type sourcesPageData struct {
	web.Frame
	Sources wire.Sources
	Told    []wire.Announcement
	Fields  web.Fields
}

func newSources(v *web.Request) (*sourcesPageData, error) {
	p := &sourcesPageData{Frame: web.Frame{Title: "Delivery source IPs", Current: "cluster"}, Fields: web.NewFields()}
	var err error
	if p.Sources, err = v.API.Sources(v.Ctx); err != nil {
		return nil, err
	}
	p.Told, err = v.API.Announcements(v.Ctx)
	return p, err
}

func sourcesPage(v *web.Request) error {
	p, err := newSources(v)
	if err != nil {
		return err
	}
	return v.Render("sources", p)
}

func sourcesAgain(v *web.Request, wrong error) error {
	p, err := newSources(v)
	if err != nil {
		return err
	}
	v.HTTP.ParseForm()
	p.Fields = web.Fields{Values: v.HTTP.Form}
	if text := wrong.Error(); strings.Contains(text, "use --force") {
		wrong = mail.Fail(mail.KindOf(wrong), strings.Replace(text, "use --force", "select “Allow less than two weeks’ notice”", 1))
	}
	return v.RenderFormError("sources", p, &p.Fields, wrong)
}

// announcement is what the form asks for.
func announcement(v *web.Request) wire.PutAnnouncement {
	return wire.PutAnnouncement{Addresses: strings.FieldsFunc(v.HTTP.FormValue("addresses"), func(r rune) bool { return r == ' ' || r == ',' || r == '\n' || r == '\r' }),
		From: strings.TrimSpace(v.HTTP.FormValue("from")), Soon: v.HTTP.FormValue("soon") != "", Reason: v.Form("reason")}
}

// announcePage says how many get a letter before any leaves.
func announcePage(v *web.Request) error {
	put := announcement(v)
	put.DryRun = true
	a, err := v.API.Announce(v.Ctx, put)
	if err != nil {
		return sourcesAgain(v, err)
	}
	f := web.Formatter{Lang: web.English}
	letters := people(a.Customers)
	day, addrs := f.Day(a.From), strings.Join(a.Addresses, " and ")
	p := &surePage{Frame: web.Frame{Current: "cluster"}, Head: "Notify " + letters + "?", To: "/cluster/sources/announce", Back: "/cluster/sources",
		Hidden: [][2]string{{"addresses", strings.Join(a.Addresses, " ")}, {"from", a.From}, {"soon", v.HTTP.FormValue("soon")}},
		What: []string{"The notification says that starting " + day + ", mail is also delivered from " + addrs + ", and asks the customer to update their firewall.",
			"Notifications are sent gradually, a few thousand per hour.", "The customer portal and its firewall snippets are updated immediately."},
		Undo: "Withdraw the announcement to stop further notifications. Those already sent cannot be recalled.", Reason: "Reason", Word: "Notify " + letters}
	if a.Silent+a.Closed > 0 {
		p.What = append(p.What, "Not notified: "+people(a.Silent)+" without a contact address and "+people(a.Closed)+" with a disabled account.")
	}
	return askConfirmation(v, p, nil)
}

func announce(v *web.Request) error {
	a, err := v.API.Announce(v.Ctx, announcement(v))
	if err != nil {
		return sourcesAgain(v, err)
	}
	return v.RedirectWithNote("/cluster/sources", web.Note{Kind: "ok", Text: "Notifying " + people(a.Customers) + ". Progress is shown below.",
		Undo: "/cluster/sources/withdraw?" + url.Values{"address": a.Addresses[:min(1, len(a.Addresses))]}.Encode(), Word: "Withdraw…"})
}

func askWithdrawal(v *web.Request, wrong error) error {
	address := v.HTTP.FormValue("address")
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "cluster"}, Head: "Withdraw the announcement of " + address + "?", To: "/cluster/sources/withdraw", Back: "/cluster/sources", Hidden: [][2]string{{"address", address}},
		What: []string{"No further notifications are sent, and the address is removed from the customer portal.", "Customers already notified get no follow-up. The extra firewall entry is harmless as long as you own the address."},
		Undo: "Announce the address again. This notifies all customers, including those already notified.", Reason: "Reason", Word: "Withdraw"}, wrong)
}

func withdrawPage(v *web.Request) error { return askWithdrawal(v, nil) }

func withdraw(v *web.Request) error {
	address := v.Form("address")
	if _, err := netip.ParseAddr(address); err != nil {
		return askWithdrawal(v, mail.Fail(mail.Invalid, "invalid IP address"))
	}
	if err := v.API.Withdraw(v.Ctx, address, v.Form("reason")); err != nil {
		return askWithdrawal(v, err)
	}
	return v.RedirectWithNote("/cluster/sources", web.Note{Kind: "ok", Text: "Announcement of " + address + " withdrawn."})
}

func people(n int64) string {
	if n == 1 {
		return "1 customer"
	}
	return web.Formatter{Lang: web.English}.Number(n) + " customers"
}
