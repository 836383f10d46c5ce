package customer

import (
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// fixLink points from a warning to the page where the customer can resolve it.
type fixLink struct {
	Path string
	Key  string // catalog key of the label
}

// inboundFix returns the link for a failed inbound check, or nil if no other page helps.
func inboundFix(req *web.Request, check string) *fixLink {
	switch check {
	case "route", "port25", "last-attempt":
		if req.Me.Can("set-account-route") {
			return &fixLink{req.Base + "/route", "fix.route"}
		}
	case "server", "policy", "banner":
		return &fixLink{req.Base + "/setup", "setup.title"}
	case "open-relay", "complaint":
		return &fixLink{req.Base + "/port25", "port25.link"}
	case "mirror":
		return &fixLink{req.Base + "/settings#mirror", "fix.mirror"}
	case "recipient", "ldap":
		return &fixLink{req.Base + "/senders#addresses", "senders.recipients"}
	case "forwards", "paused-forward":
		return &fixLink{req.Base + "/sending#forwards", "sending.forwards"}
	case "refused":
		return &fixLink{req.Base + "/history?way=received&state=refused", "home.view-queued"}
	case "quarantine":
		return &fixLink{req.Base + "/quarantine", "home.view-queued"}
	case "quota":
		if req.Me.Can("list-letters") {
			return &fixLink{req.Base + "/mail", "fix.storage"}
		}
	case "double-login":
		if req.HasAccountPassword() {
			return &fixLink{"/me#password", "fix.password"}
		}
	}
	return nil
}

// outboundFix is like inboundFix for outbound checks. base is the path prefix of the customer's pages.
func outboundFix(base, check string) *fixLink {
	switch check {
	case "case":
		return &fixLink{base + "/port25", "port25.link"}
	case "queue":
		return &fixLink{base + "/history?way=sent&state=waiting", "home.view-queued"}
	case "refused", "stranger":
		return &fixLink{base + "/setup", "setup.title"}
	}
	return nil
}

// Fix returns the link for a check on the Sending page.
func (p *sendingPage) Fix(c wire.Check) *fixLink { return outboundFix(p.Base, c.Name) }
