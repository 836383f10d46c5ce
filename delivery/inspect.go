package delivery

import (
	"context"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Inspect looks at the servers that mail for a domain in the world would go to, as a session would.
func (p *Pusher) Inspect(ctx context.Context, d mail.Domain) ([]smtpclient.Sight, error) {
	set := p.conf.Load()
	c := client{cfg: &set.Config, Client: smtpclient.Client{Host: p.Host, Self: &p.Self.Self, Sources: set.sources, Own: set.own, Guide: p.Guide, Turn: p.turns.next(),
		Chance: p.chance, ConnectTimeout: set.ConnectTimeout, GreetingTimeout: set.GreetingTimeout, Life: ctx}}
	if p.Exits != nil && set.Smarthost == "" {
		if exit := p.Exits(d); exit != nil {
			c.Sources = exit(nil).Sources()
		}
	}
	t, ref := c.outTarget(ctx, d)
	if ref != nil {
		return nil, ref
	}
	out := c.Inspect(ctx, t)
	if !t.World {
		for i := range out {
			out[i].Policy = "smarthost" // which looks after the rest of the way
		}
	}
	return out, nil
}
