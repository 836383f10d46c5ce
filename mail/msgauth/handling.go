package msgauth

import "net/netip"

// Handling is the authentication result of a received message together with the action taken on it. It is the input
// of DMARC aggregate reports.
type Handling struct {
	Client netip.Addr // the IP address that SPF checked
	Report *Report
	// Action is PolicyReject if the message was rejected, PolicyQuarantine if every recipient's copy was quarantined
	// or tagged as spam, and PolicyNone otherwise.
	Action      DMARCPolicy
	MailingList bool // the message appears to come from a mailing list
}
