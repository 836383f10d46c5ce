package delivery

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Inspect connects to the servers of each next hop for outbound mail to d, as a session would, and reports on them.
func (sch *Scheduler) Inspect(ctx context.Context, d mail.Domain) ([]smtpclient.InspectResult, error) {
	cfg := sch.conf.Load()
	rules := cfg.smarthostRules.Resolve(ctx, sch.Host.DNS, d)
	results := make([][]smtpclient.InspectResult, len(rules))
	errs := concurrent.Map(len(rules), func(i int) (err error) {
		results[i], err = sch.inspectHop(ctx, cfg, rules[i].NextHop, d)
		return err
	})
	if len(rules) == 1 && errs[0] != nil || len(cfg.smarthostRules) == 0 {
		return results[0], errs[0]
	}
	for i, rule := range rules {
		if errs[i] != nil {
			results[i] = []smtpclient.InspectResult{{Host: string(d), Problem: errs[i].Error()}}
		}
		for k := range results[i] {
			results[i][k].Rule = describeRule(&rule)
			if rule.Err == nil {
				results[i][k].NextHop = cmp.Or(rule.Route.String(), directRoute)
			}
		}
	}
	return slices.Concat(results...), nil
}

func (sch *Scheduler) inspectHop(ctx context.Context, cfg *parsedConfig, hop session.NextHop, d mail.Domain) ([]smtpclient.InspectResult, error) {
	c := sch.smtpClient(cfg)
	c.ConnContext = ctx
	if sourceIP := sch.SourceIPs(d); sourceIP != nil && hop.IsDirect() {
		c.Sources = sourceIP(nil).Sources()
	}
	t, connErr := hop.Target(ctx, &c, cfg.OutboundPort, d)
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

// describeRule names the setting of a rule and the senders to which it applies.
func describeRule(r *session.SmarthostRule) string {
	if r.Key == "" {
		return "no smarthost rule matches"
	}
	senders := slices.Clone(r.Senders)
	for _, login := range r.Accounts {
		senders = append(senders, "account "+string(login))
	}
	if len(senders) == 0 {
		return "delivery." + r.Key
	}
	return "delivery." + r.Key + ", for mail from " + strings.Join(senders, ", ")
}
