package staff

import (
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// The watch over customers' DNS: the operator's list, and what a customer reads of it.
func dnsPages(s *web.Site) {
	s.HandleStaff("GET /dns", dnsPage)
	s.HandleOperatorForm("/dns/send", func(v *web.Request) error { return askDNS(v, "send", nil) }, func(v *web.Request) error { return decideDNS(v, "send") })
	s.HandleOperatorForm("/dns/skip", func(v *web.Request) error { return askDNS(v, "skip", nil) }, func(v *web.Request) error { return decideDNS(v, "skip") })
	s.HandleOperatorForm("/dns/round", nil, func(v *web.Request) error { return decideDNS(v, "round") })
}

// watchedShown are on one page of the list.
const watchedShown = 50

type dnsPageData struct {
	web.Frame
	Status  wire.DNSStatus
	State   string
	Domains []wire.DNSDomain
	More    string
}

func dnsPage(v *web.Request) (err error) {
	p := &dnsPageData{Frame: web.Frame{Title: "DNS monitoring", Current: "customers"}, State: v.Query("state")}
	if p.Status, err = v.API.DNSStatus(v.Ctx); err != nil {
		return err
	}
	var more bool
	if p.Domains, more, err = web.Collect(v.API.DNSDomains(v.Ctx, "", p.State, web.ClientPage(v.Query("after"), watchedShown+1)), watchedShown); err != nil {
		return err
	}
	if more {
		last := &p.Domains[watchedShown-1]
		p.More = urlWith(v, "after", string(last.Login)+"/"+string(last.Domain))
	}
	return v.Render("dns", p)
}

func askDNS(v *web.Request, action string, wrong error) error {
	s, err := v.API.DNSStatus(v.Ctx)
	if err != nil {
		return err
	}
	if action == "skip" {
		s.Waiting += s.Leaving
	}
	letters := web.Formatter{Lang: web.English}.Number(s.Waiting) + " notifications"
	if s.Waiting == 1 {
		letters = "1 notification"
	}
	p := &surePage{Frame: web.Frame{Current: "customers"}, Head: "Send " + letters + "?", To: "/dns/" + action, Back: "/dns", Reason: "Reason", Word: "Send " + letters,
		What: []string{"Each affected domain owner receives the current and the expected DNS records.", "Each domain is rechecked first. About one notification is sent per second."},
		Undo: "Discard the remaining notifications. Those already sent cannot be recalled."}
	if action == "skip" {
		p.Head, p.Word, p.Danger, p.Undo = "Discard "+letters+"?", "Discard "+letters, true, ""
		p.What = []string{"No notifications or reminders are sent for the problems found so far.", "The domains stay in the list, and their owners are notified of the next change."}
	}
	return askConfirmation(v, p, wrong)
}

func decideDNS(v *web.Request, action string) error {
	if err := v.API.DecideDNS(v.Ctx, wire.DNSDeed{Action: action, Reason: v.Form("reason")}); err != nil && action == "round" {
		return err
	} else if err != nil {
		return askDNS(v, action, err)
	}
	return v.RedirectWithNote("/dns", web.Note{Kind: "ok", Text: map[string]string{"send": "Sending notifications.", "skip": "Notifications discarded.", "round": "A recheck of all domains starts within a few minutes."}[action]})
}
