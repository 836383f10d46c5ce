package portal

import (
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

// From where customers get their mail, and letters to them before that changes.
func (s *Server) sourcesPages() {
	s.office("GET /cluster/sources", sourcesPage)
	s.change("/cluster/sources/announce", announcePage, announce)
	s.change("/cluster/sources/withdraw", withdrawPage, withdraw)
}

type sourcesPageData struct {
	Frame
	Sources wire.Sources
	Told    []wire.Announcement
	Fields  Fields
}

func newSources(v *visit) (*sourcesPageData, error) {
	p := &sourcesPageData{Frame: Frame{Title: "Delivery source IPs", Current: "cluster"}, Fields: filled()}
	var err error
	if p.Sources, err = v.api.Sources(v.ctx); err != nil {
		return nil, err
	}
	p.Told, err = v.api.Announcements(v.ctx)
	return p, err
}

func sourcesPage(v *visit) error {
	p, err := newSources(v)
	if err != nil {
		return err
	}
	return v.show("sources", p)
}

func sourcesAgain(v *visit, wrong error) error {
	p, err := newSources(v)
	if err != nil {
		return err
	}
	v.r.ParseForm()
	p.Fields = Fields{Values: v.r.Form}
	if text := wrong.Error(); strings.Contains(text, "use --force") {
		wrong = mail.Fail(mail.KindOf(wrong), strings.Replace(text, "use --force", "select “Allow less than two weeks’ notice”", 1))
	}
	return v.again("sources", p, &p.Fields, wrong)
}

// announcement is what the form asks for.
func announcement(v *visit) wire.PutAnnouncement {
	return wire.PutAnnouncement{Addresses: strings.FieldsFunc(v.r.FormValue("addresses"), func(r rune) bool { return r == ' ' || r == ',' || r == '\n' || r == '\r' }),
		From: strings.TrimSpace(v.r.FormValue("from")), Soon: v.r.FormValue("soon") != "", Reason: v.form("reason")}
}

// announcePage says how many get a letter before any leaves.
func announcePage(v *visit) error {
	put := announcement(v)
	put.DryRun = true
	a, err := v.api.Announce(v.ctx, put)
	if err != nil {
		return sourcesAgain(v, err)
	}
	f := forms{lang: english}
	letters := people(a.Customers)
	day, addrs := f.day(a.From), strings.Join(a.Addresses, " and ")
	p := &surePage{Frame: Frame{Current: "cluster"}, Head: "Notify " + letters + "?", To: "/cluster/sources/announce", Back: "/cluster/sources",
		Hidden: [][2]string{{"addresses", strings.Join(a.Addresses, " ")}, {"from", a.From}, {"soon", v.r.FormValue("soon")}},
		What: []string{"The notification says that starting " + day + ", mail is also delivered from " + addrs + ", and asks the customer to update their firewall.",
			"Notifications are sent gradually, a few thousand per hour.", "The customer portal and its firewall snippets are updated immediately."},
		Undo: "Withdraw the announcement to stop further notifications. Those already sent cannot be recalled.", Reason: "Reason", Word: "Notify " + letters}
	if a.Silent+a.Closed > 0 {
		p.What = append(p.What, "Not notified: "+people(a.Silent)+" without a contact address and "+people(a.Closed)+" with a disabled account.")
	}
	return v.sure(p, nil)
}

func announce(v *visit) error {
	a, err := v.api.Announce(v.ctx, announcement(v))
	if err != nil {
		return sourcesAgain(v, err)
	}
	return v.did("/cluster/sources", Note{Kind: "ok", Text: "Notifying " + people(a.Customers) + ". Progress is shown below.",
		Undo: "/cluster/sources/withdraw?" + url.Values{"address": a.Addresses[:min(1, len(a.Addresses))]}.Encode(), Word: "Withdraw…"})
}

func askWithdrawal(v *visit, wrong error) error {
	address := v.r.FormValue("address")
	return v.sure(&surePage{Frame: Frame{Current: "cluster"}, Head: "Withdraw the announcement of " + address + "?", To: "/cluster/sources/withdraw", Back: "/cluster/sources", Hidden: [][2]string{{"address", address}},
		What: []string{"No further notifications are sent, and the address is removed from the customer portal.", "Customers already notified get no follow-up. The extra firewall entry is harmless as long as you own the address."},
		Undo: "Announce the address again. This notifies all customers, including those already notified.", Reason: "Reason", Word: "Withdraw"}, wrong)
}

func withdrawPage(v *visit) error { return askWithdrawal(v, nil) }

func withdraw(v *visit) error {
	address := v.form("address")
	if _, err := netip.ParseAddr(address); err != nil {
		return askWithdrawal(v, mail.Fail(mail.Invalid, "invalid IP address"))
	}
	if err := v.api.Withdraw(v.ctx, address, v.form("reason")); err != nil {
		return askWithdrawal(v, err)
	}
	return v.did("/cluster/sources", Note{Kind: "ok", Text: "Announcement of " + address + " withdrawn."})
}

func people(n int64) string {
	if n == 1 {
		return "1 customer"
	}
	return forms{lang: english}.number(n) + " customers"
}

// day is one as the API writes it, 2027-01-15, in words.
func (f forms) day(text string) string {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		return plain(text)
	}
	return i18n.Day(f.lang, t)
}
