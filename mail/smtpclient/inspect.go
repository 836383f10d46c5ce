package smtpclient

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// InspectResult describes what a delivery to one MX host of a remote domain would currently encounter.
type InspectResult struct {
	Host   string
	Remote netip.AddrPort // invalid if no server answered

	// The caller sets these if smarthosts are configured.
	NextHop string // the smarthost's route, or "direct"
	Rule    string // the setting that selects NextHop

	Policy       string   // policy type: tlsa, sts or no-policy-found; "smarthost" if no policy applies
	PolicyDomain string   // the domain that published the policy
	PolicyText   []string // the policy as published
	Enforced     bool     // mail is deferred if the policy is not met

	TLS      string // version and cipher suite, or "none" and the reason
	DNSNames []string
	Issuer   string // issuer of the server's certificate
	NotAfter time.Time

	Problem string // why mail cannot be delivered; empty if it can
	Warning string // a problem that does not prevent delivery
}

// maxInspected is the maximum number of hosts that Inspect checks.
const maxInspected = 10

// Inspect connects to each of a target's hosts as a delivery would, and quits without sending mail.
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
	defer conn.Quit()
	res.Remote, res.TLS = conn.Remote, conn.TLS
	if len(conn.Certificates) > 0 {
		leaf := conn.Certificates[0]
		res.DNSNames, res.Issuer, res.NotAfter = leaf.DNSNames, Printable(leaf.Issuer.String(), 200), leaf.NotAfter
	}
	return res
}

// policyRecorder wraps a PolicyResolver to capture the policy and session result for one server. It does not pass
// the result on, because an inspection is not a delivery.
type policyRecorder struct {
	PolicyResolver
	policy  *tlspolicy.HostPolicy
	session tlspolicy.SessionResult
}

func (r *policyRecorder) Resolve(ctx context.Context, s tlspolicy.MXHost) (tlspolicy.HostPolicy, error) {
	policy, err := r.PolicyResolver.Resolve(ctx, s)
	policy.CleartextReason = "" // ignore a cached TLS failure, which may have been fixed
	if err == nil {
		r.policy = &policy
	}
	return policy, err
}

func (r *policyRecorder) RecordSession(s tlspolicy.SessionResult) { r.session = s }
