package staff

import (
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
	"cmp"
)

// registerDNS registers the DNS monitoring pages: the list of domains and the controls for pending notifications.
func registerDNS(s *web.Site) {
	s.HandleStaff("GET /dns", showDNS)
	s.HandleStaffForm("act-on-dns", "/dns/{action}", func(req *web.Request) error { return confirmDNSAction(req, nil) }, applyDNSAction)
}

// dnsPageSize is the number of domains per page.
const dnsPageSize = 50

// dnsPage is the template data of the DNS monitoring page.
type dnsPage struct {
	web.Frame
	Status  wire.DNSStatus
	State   string
	Domains []wire.DNSDomain
	NextURL string
}

func showDNS(req *web.Request) (err error) {
	p := &dnsPage{Title: "DNS monitoring", Current: "customers", State: req.Query("state")}
	if p.Status, err = req.API.DNSStatus(req.Ctx); err != nil {
		return err
	}
	var more bool
	if p.Domains, more, err = web.Collect(req.API.DNSDomains(req.Ctx, "", p.State, web.ClientPage(req.Query("after"), dnsPageSize+1)), dnsPageSize); err != nil {
		return err
	}
	if more {
		last := &p.Domains[dnsPageSize-1]
		p.NextURL = urlWith(req, "after", string(last.Login)+"/"+string(last.Domain))
	}
	return req.Render("dns", p)
}

func confirmDNSAction(req *web.Request, formErr error) error {
	action := req.HTTP.PathValue("action")
	if action != "send" && action != "skip" { // only these need confirmation
		return cmp.Or(formErr, web.NotFound())
	}
	s, err := req.API.DNSStatus(req.Ctx)
	if err != nil {
		return err
	}
	if action == "skip" {
		s.Waiting += s.Leaving
	}
	notices := plural(s.Waiting, "notification")
	p := &confirmationPage{Current: "customers", Heading: "Send " + notices + "?", Action: "/dns/" + action, Back: "/dns", Reason: "Reason", Label: "Send " + notices,
		Effects: []string{"Each affected domain owner receives the current and the expected DNS records.", "Each domain is rechecked first. About one notification is sent per second."},
		Undo:    "Discard the remaining notifications. Those already sent cannot be recalled."}
	if action == "skip" {
		p.Heading, p.Label, p.Danger, p.Undo = "Discard "+notices+"?", "Discard "+notices, true, ""
		p.Effects = []string{"No notifications or reminders are sent for the problems found so far.", "The domains stay in the list, and their owners are notified of the next change."}
	}
	return renderConfirmation(req, p, formErr)
}

func applyDNSAction(req *web.Request) error {
	action := req.HTTP.PathValue("action")
	if err := req.API.DecideDNS(req.Ctx, wire.DNSAction{Action: action, Reason: req.Form("reason")}); err != nil {
		return confirmDNSAction(req, err)
	}
	texts := map[string]string{
		"send": "Sending notifications.", "skip": "Notifications discarded.", "round": "A recheck of all domains starts within a few minutes.",
	}
	return req.Confirm("/dns", texts[action])
}
