package diagnose

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// travelTime is how long servers elsewhere may take to be looked at.
const travelTime = 90 * time.Second

// checkTravel looks at the servers of a domain in the world as mail for it would.
func (h *RouteHandler) checkTravel(ctx context.Context, in *struct {
	Domain string `path:"domain"`
}) (*endpoint.Response[wire.Travel], error) {
	d, err := mail.ParseDomain(idn.ToASCII(in.Domain))
	if err != nil {
		return nil, mail.Fail(mail.Invalid, err.Error())
	}
	if row, err := h.Node.Directory().Domain(d); err != nil || row != nil {
		if err == nil {
			err = mail.Fail(mail.Invalid, fmt.Sprintf("domain %s belongs to a customer; use \"bsmtpd account explain %s\" to check the customer's server", d, row.Login))
		}
		return nil, err
	}
	if h.Travel == nil {
		return nil, mail.Fail(mail.Unavailable, "this node does not send mail")
	}
	ctx, cancel := context.WithTimeout(ctx, travelTime)
	defer cancel()
	out := wire.Travel{Domain: d, Servers: []wire.TravelServer{}}
	found, err := h.Travel(ctx, d)
	if err != nil {
		out.Problem = err.Error()
	}
	for _, f := range found {
		one := wire.TravelServer{Host: f.Host, Policy: f.Policy, Owner: f.PolicyDomain, Text: f.PolicyText, Must: f.Enforced, TLS: f.TLS, Names: f.DNSNames, Issuer: f.Issuer, Until: f.NotAfter, Problem: f.Problem, Remark: f.Warning}
		if f.Remote.IsValid() {
			one.Remote = f.Remote.String()
		}
		out.Arrives = out.Arrives || f.Problem == ""
		out.Servers = append(out.Servers, one)
	}
	return &endpoint.Response[wire.Travel]{Body: out}, nil
}
