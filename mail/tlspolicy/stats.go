package tlspolicy

import (
	"cmp"
	"net/netip"
	"slices"
)

// Limits on one day's statistics.
const (
	maxPolicies = 20_000 // combinations of domain and policy type
	maxFailures = 100    // distinct failures per policy
)

// DailyStats counts the TLS results of outbound connections on one UTC day. A domain's report covers only its own
// policy, so DANE sessions count for the TLSA base domain and all others for the recipient domain. Each policy type
// is counted separately.
type DailyStats struct {
	Day      string                  `json:"day"` // 2006-01-02
	Policies map[string]*PolicyStats `json:"rows"`
}

// PolicyStats holds the session counts for one domain and policy type.
type PolicyStats struct {
	Kind       Kind           `json:"kind"`
	Domain     string         `json:"domain"`
	Text       []string       `json:"text,omitempty"`  // the most recently seen policy
	Hosts      []string       `json:"hosts,omitempty"` // the policy's MX patterns
	Successful int64          `json:"good"`
	Failures   []FailureCount `json:"faults,omitempty"`
}

// FailureCount counts the failures with the same result type, source IP and receiving server.
type FailureCount struct {
	Result      string `json:"result"`
	Reason      string `json:"text"`
	SendingIP   string `json:"from,omitempty"`
	Host        string `json:"host,omitempty"`
	Helo        string `json:"greets,omitempty"`
	ReceivingIP string `json:"to,omitempty"`
	N           int64  `json:"n"`
}

// Add counts a connection.
func (d *DailyStats) Add(s *SessionResult) {
	kind, failure := s.Policy.Kind, s.Failure
	if s.Policy.FetchFailure != nil {
		kind, failure = KindSTS, s.Policy.FetchFailure
	}
	key := string(kind) + " " + s.Policy.Domain
	p := d.Policies[key]
	if p == nil {
		if len(d.Policies) >= maxPolicies {
			return
		}
		if d.Policies == nil {
			d.Policies = map[string]*PolicyStats{}
		}
		p = &PolicyStats{Kind: kind, Domain: s.Policy.Domain}
		d.Policies[key] = p
	}
	p.Text, p.Hosts = s.Policy.Text, s.Policy.MXPatterns
	if failure == nil {
		p.Successful++
		return
	}
	c := FailureCount{Result: failure.Result, Reason: failure.Text, Host: s.Server.Host, Helo: s.Helo, SendingIP: formatAddr(s.Local), ReceivingIP: formatAddr(s.Remote.Addr())}
	i := slices.IndexFunc(p.Failures, func(o FailureCount) bool { o.N, o.Reason = 0, c.Reason; return o == c })
	switch {
	case i >= 0:
		p.Failures[i].N++
	case len(p.Failures) < maxFailures:
		c.N = 1
		p.Failures = append(p.Failures, c)
	default: // misattributing the failure is better than losing it
		p.Failures[maxFailures-1].N++
	}
}

func formatAddr(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.Unmap().WithZone("").String()
}

// Domains returns the sorted domains for which there is something to report.
func (d *DailyStats) Domains() []string {
	var out []string
	for _, p := range d.Policies { //deterministic: sorted below
		out = append(out, p.Domain)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// forDomain returns a domain's statistics, sorted by policy type.
func (d *DailyStats) forDomain(domain string) (out []*PolicyStats) {
	for _, p := range d.Policies { //deterministic: sorted below
		if p.Domain == domain {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b *PolicyStats) int { return cmp.Compare(a.Kind, b.Kind) })
	return out
}
