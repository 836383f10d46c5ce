package delivery

import (
	"context"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Inspect looks at the servers that mail for a domain in the world would go to, as a session would.
func (p *Pusher) Inspect(ctx context.Context, d mail.Domain) ([]smtpclient.InspectResult, error) {
	set := p.conf.Load()
	c := p.smtpClient(set)
	c.ConnContext = ctx
	if p.Exits != nil && set.Smarthost == "" {
		if exit := p.Exits(d); exit != nil {
			c.Sources = exit(nil).Sources()
		}
	}
	t, ref := session.OutboundTarget(ctx, &c, &set.session, d)
	if ref != nil {
		return nil, ref
	}
	out := c.Inspect(ctx, t)
	if !t.Outbound {
		for i := range out {
			out[i].Policy = "smarthost" // which looks after the rest of the way
		}
	}
	return out, nil
}
