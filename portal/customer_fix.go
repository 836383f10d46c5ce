package portal

import "bsmtpd/api/wire"

// fixLink points from a warning to the page where the customer can resolve it.
type fixLink struct {
	Path string
	Key  string // catalog key of the label
}

// inboundFix returns the link for a failed inbound check, or nil if no other page helps.
func (v *visit) inboundFix(check string) *fixLink {
	owner := v.me.Role == "customer"
	switch check {
	case "route", "port25", "last-attempt":
		return &fixLink{v.base + "/settings#route", "fix.route"}
	case "server", "banner":
		return &fixLink{v.base + "/setup", "setup.title"}
	case "open-relay", "complaint":
		return &fixLink{v.base + "/port25", "port25.link"}
	case "mirror":
		return &fixLink{v.base + "/settings#mirror", "fix.mirror"}
	case "recipient":
		return &fixLink{v.base + "/senders#addresses", "senders.recipients"}
	case "forwards":
		return &fixLink{v.base + "/sending#forwards", "sending.forwards"}
	case "refused":
		return &fixLink{v.base + "/history?way=received&state=refused", "home.see-them"}
	case "quarantine":
		return &fixLink{v.base + "/quarantine", "home.see-them"}
	case "quota":
		if owner {
			return &fixLink{v.base + "/mail", "fix.storage"}
		}
	case "double-login":
		if owner {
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
		return &fixLink{base + "/history?way=sent&state=waiting", "home.see-them"}
	case "refused", "stranger":
		return &fixLink{base + "/setup", "setup.title"}
	}
	return nil
}

// Fix returns the link for a check on the Sending page.
func (p *customerSendingPage) Fix(c wire.Check) *fixLink { return outboundFix(p.Base, c.Name) }
