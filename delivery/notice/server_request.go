package notice

import (
	"fmt"
	"net/netip"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// ServerEvent is a step in a customer's request to register a sending server.
type ServerEvent string

// The events. The provider is notified of ServerRequested, and the customer of the others.
const (
	ServerRequested ServerEvent = "requested"
	ServerVerified  ServerEvent = "verified"
	ServerApproved  ServerEvent = "approved"
	ServerRefused   ServerEvent = "refused"
)

// ServerNotice is a notice about a customer's request to register a sending server.
type ServerNotice struct {
	Event   ServerEvent
	Login   mail.Login
	Address netip.Addr
	Quote   string // the customer's note or the operator's reason; may be empty
}

// ServerRequest composes n. It has no recipients if it is for the provider and smtpd.postmaster is not deliverable.
func (c Composer) ServerRequest(n ServerNotice) (spool.Enqueue, []byte, error) {
	rcpts := c.ownersOrMailbox(n.Login)
	if n.Event == ServerRequested {
		rcpts = c.provider()
	}
	kind := "server-" + string(n.Event)
	d := c.newDraft(rcpts)
	d.Set("account", string(n.Login))
	d.Set("address", n.Address.String())
	d.Section(kind)
	if n.Quote != "" {
		d.Quote(n.Quote)
	}
	d.Section(kind + "-next")
	if n.Event == ServerRequested {
		d.BlankLine()
		d.Line(fmt.Sprintf("    bsmtpd relay request approve %s %s", n.Login, n.Address))
		d.Line(fmt.Sprintf("    bsmtpd relay request refuse %s %s --reason TEXT", n.Login, n.Address))
	}
	return d.finish(kind, "%s", kind).encode()
}
