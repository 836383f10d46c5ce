package tlspolicy

import (
	"cmp"
	"net/netip"
	"slices"
)

// Bounds of what is counted in a day.
const (
	maxPolicies = 20_000 // domains, times kinds of policy
	maxFailures = 100    // different faults of one of them
)

// DailyStats counts how connections to servers in the world began on one day (UTC). What a domain gets told
// is about its own policy: connections by keys in DNS count for the server that has these, all others
// for the recipient's domain, and the kinds never mix.
type DailyStats struct {
	Day      string                  `json:"day"` // 2006-01-02
	Policies map[string]*PolicyStats `json:"rows"`
}

// PolicyStats is one policy of one domain.
type PolicyStats struct {
	Kind       Kind           `json:"kind"`
	Domain     string         `json:"domain"`
	Text       []string       `json:"text,omitempty"`  // of the policy, as it was last
	Hosts      []string       `json:"hosts,omitempty"` // that it allows
	Successful int64          `json:"good"`
	Failures   []FailureCount `json:"faults,omitempty"`
}

// FailureCount is how often a fault was met in one place.
type FailureCount struct {
	Result      string `json:"result"`
	Reason      string `json:"text"`
	SendingIP   string `json:"from,omitempty"` // address
	Host        string `json:"host,omitempty"`
	Helo        string `json:"greets,omitempty"`
	ReceivingIP string `json:"to,omitempty"` // address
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
	default: // better in the wrong place than not at all
		p.Failures[maxFailures-1].N++
	}
}

func formatAddr(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.Unmap().WithZone("").String()
}

// Domains are those that can be told something, in order.
func (d *DailyStats) Domains() []string {
	var out []string
	for _, p := range d.Policies { //deterministic: sorted below
		out = append(out, p.Domain)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// forDomain are the rows of a domain.
func (d *DailyStats) forDomain(domain string) (out []*PolicyStats) {
	for _, p := range d.Policies { //deterministic: sorted below
		if p.Domain == domain {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b *PolicyStats) int { return cmp.Compare(a.Kind, b.Kind) })
	return out
}
