package diagnose

import (
	"context"
	"maps"
	"slices"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// inspectRemoteTimeout limits the time for checking all the mail servers of a remote domain.
const inspectRemoteTimeout = 90 * time.Second

// checkRemoteDomain connects to a remote domain's mail servers as a delivery would, and reports their TLS policy
// and any problems.
func (h *RouteHandler) checkRemoteDomain(ctx context.Context, in *struct {
	Domain string `path:"domain"`
}) (*endpoint.Response[wire.OutboundCheck], error) {
	d, err := mail.ParseDomain(idn.ToASCII(in.Domain))
	if err != nil {
		return nil, mail.Fail(mail.Invalid, err.Error())
	}
	if record, err := h.Node.Directory().DomainFor(d); err != nil || record != nil {
		if err == nil {
			err = mail.Failf(mail.Invalid, "domain %s belongs to a customer; use \"bsmtpd account explain %s\" to check the customer's server", d, record.Login)
		}
		return nil, err
	}
	if h.InspectRemote == nil {
		return nil, mail.Fail(mail.Unavailable, "this node does not send mail")
	}
	ctx, cancel := context.WithTimeout(ctx, inspectRemoteTimeout)
	defer cancel()
	out := wire.OutboundCheck{Domain: d, Servers: []wire.OutboundServer{}}
	results, err := h.InspectRemote(ctx, d)
	if err != nil {
		out.Problem = err.Error()
	}
	usable := map[string]bool{} // by rule
	for _, r := range results {
		server := wire.OutboundServer{Host: r.Host, NextHop: r.NextHop, Rule: r.Rule, Policy: r.Policy, Owner: r.PolicyDomain, Text: r.PolicyText, Must: r.Enforced, TLS: r.TLS, Names: r.DNSNames, Issuer: r.Issuer, Until: r.NotAfter, Problem: r.Problem, Remark: r.Warning}
		if r.Remote.IsValid() {
			server.Remote = r.Remote.String()
		}
		usable[r.Rule] = usable[r.Rule] || r.Problem == ""
		out.Servers = append(out.Servers, server)
	}
	out.Arrives = len(usable) > 0 && !slices.Contains(slices.Collect(maps.Values(usable)), false)
	return endpoint.Respond(out), nil
}
