package delivery

import (
	"context"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Inspect connects to the servers for outbound mail to d, as a session would, and reports on each of them.
func (sch *Scheduler) Inspect(ctx context.Context, d mail.Domain) ([]smtpclient.InspectResult, error) {
	cfg := sch.conf.Load()
	c := sch.smtpClient(cfg)
	c.ConnContext = ctx
	if sch.SourceIPs != nil && cfg.Smarthost == "" {
		if sourceIP := sch.SourceIPs(d); sourceIP != nil {
			c.Sources = sourceIP(nil).Sources()
		}
	}
	t, connErr := session.OutboundTarget(ctx, &c, &cfg.session, d)
	if connErr != nil {
		return nil, connErr
	}
	out := c.Inspect(ctx, t)
	if !t.Outbound {
		for i := range out {
			out[i].Policy = "smarthost" // the smarthost is responsible for the next hop
		}
	}
	return out, nil
}
