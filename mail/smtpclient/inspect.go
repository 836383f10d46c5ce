package smtpclient

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// InspectResult is one server of a domain in the world, as mail would meet it now.
type InspectResult struct {
	Host   string
	Remote netip.AddrPort // invalid: nobody answered

	Policy       string   // by which it is judged: tlsa, sts or no-policy-found; "smarthost": by none
	PolicyDomain string   // whose that is
	PolicyText   []string // as it is published
	Enforced     bool     // mail waits rather than break it

	TLS      string // version and cipher suite, or "none" and why
	DNSNames []string
	Issuer   string // of its certificate
	NotAfter time.Time

	Problem string // why it gets no mail; "": it does
	Warning string // what is wrong although it does
}

// maxInspected is how many servers of a domain are looked at.
const maxInspected = 10

// Inspect connects to each server of a domain as mail would, and leaves.
func (c *Client) Inspect(ctx context.Context, t Target) []InspectResult {
	out := make([]InspectResult, min(len(t.Hosts), maxInspected))
	var wg sync.WaitGroup
	for i := range out {
		single := t
		single.Hosts, single.Exclude = t.Hosts[i:i+1], nil
		wg.Go(func() { out[i] = c.inspect(ctx, single) })
	}
	wg.Wait()
	return out
}

func (c *Client) inspect(ctx context.Context, t Target) InspectResult {
	recorder := policyRecorder{PolicyResolver: c.Policies}
	client := *c
	if c.Policies != nil {
		client.Policies = &recorder
	}
	res := InspectResult{Host: t.Hosts[0]}
	conn, cerr := client.Connect(ctx, t)
	if policy := recorder.policy; policy != nil {
		res.Policy, res.PolicyDomain, res.PolicyText, res.Enforced = string(policy.Kind), policy.Domain, policy.Text, policy.RequiresTLS()
		if policy.FetchFailure != nil {
			res.Warning = "cannot fetch the domain's MTA-STS policy: " + policy.FetchFailure.Text
		}
	}
	if f := recorder.session.Failure; f != nil {
		res.Warning = f.Text
	}
	if cerr != nil {
		res.Problem, res.Warning = cerr.Error(), ""
		res.Remote, _ = netip.ParseAddrPort(cerr.Remote)
		return res
	}
	defer conn.Close()
	res.Remote, res.TLS = conn.Remote, conn.TLS
	if len(conn.Certificates) > 0 {
		leaf := conn.Certificates[0]
		res.DNSNames, res.Issuer, res.NotAfter = leaf.DNSNames, Printable(leaf.Issuer.String(), 200), leaf.NotAfter
	}
	conn.W.WriteString("QUIT\r\n")
	conn.W.Flush()
	return res
}

// policyRecorder keeps what a guide says of one server, and tells it nothing: nobody has mail there.
type policyRecorder struct {
	PolicyResolver
	policy  *tlspolicy.HostPolicy
	session tlspolicy.SessionResult
}

func (r *policyRecorder) Resolve(ctx context.Context, s tlspolicy.Server) (tlspolicy.HostPolicy, error) {
	policy, err := r.PolicyResolver.Resolve(ctx, s)
	policy.CleartextReason = "" // it may work again
	if err == nil {
		r.policy = &policy
	}
	return policy, err
}

func (r *policyRecorder) RecordSession(s tlspolicy.SessionResult) { r.session = s }
