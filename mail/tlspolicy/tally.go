package tlspolicy

import (
	"cmp"
	"net/netip"
	"slices"
)

// Bounds of what is counted in a day.
const (
	maxRows   = 20_000 // domains, times kinds of policy
	maxCounts = 100    // different faults of one of them
)

// Tally counts how connections to servers in the world began on one day (UTC). What a domain gets told
// is about its own policy: connections by keys in DNS count for the server that has these, all others
// for the recipient's domain, and the kinds never mix.
type Tally struct {
	Day  string          `json:"day"` // 2006-01-02
	Rows map[string]*Row `json:"rows"`
}

// Row is one policy of one domain.
type Row struct {
	Kind   Kind     `json:"kind"`
	Domain string   `json:"domain"`
	Text   []string `json:"text,omitempty"`  // of the policy, as it was last
	Hosts  []string `json:"hosts,omitempty"` // that it allows
	Good   int64    `json:"good"`
	Faults []Count  `json:"faults,omitempty"`
}

// Count is how often a fault was met in one place.
type Count struct {
	Result string `json:"result"`
	Text   string `json:"text"`
	From   string `json:"from,omitempty"` // address
	Host   string `json:"host,omitempty"`
	Greets string `json:"greets,omitempty"`
	To     string `json:"to,omitempty"` // address
	N      int64  `json:"n"`
}

// Add counts a connection.
func (t *Tally) Add(s *Seen) {
	kind, fault := s.Way.Kind, s.Fault
	if s.Way.Missing != nil {
		kind, fault = BySTS, s.Way.Missing
	}
	key := string(kind) + " " + s.Way.Domain
	r := t.Rows[key]
	if r == nil {
		if len(t.Rows) >= maxRows {
			return
		}
		if t.Rows == nil {
			t.Rows = map[string]*Row{}
		}
		r = &Row{Kind: kind, Domain: s.Way.Domain}
		t.Rows[key] = r
	}
	r.Text, r.Hosts = s.Way.Text, s.Way.Hosts
	if fault == nil {
		r.Good++
		return
	}
	c := Count{Result: fault.Result, Text: fault.Text, Host: s.Server.Host, Greets: s.Greets, From: plainAddr(s.Local), To: plainAddr(s.Remote.Addr())}
	i := slices.IndexFunc(r.Faults, func(o Count) bool { o.N, o.Text = 0, c.Text; return o == c })
	switch {
	case i >= 0:
		r.Faults[i].N++
	case len(r.Faults) < maxCounts:
		c.N = 1
		r.Faults = append(r.Faults, c)
	default: // better in the wrong place than not at all
		r.Faults[maxCounts-1].N++
	}
}

func plainAddr(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.Unmap().WithZone("").String()
}

// Domains are those that can be told something, in order.
func (t *Tally) Domains() []string {
	var out []string
	for _, r := range t.Rows { //deterministic: sorted below
		out = append(out, r.Domain)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// of are the rows of a domain.
func (t *Tally) of(domain string) (out []*Row) {
	for _, r := range t.Rows { //deterministic: sorted below
		if r.Domain == domain {
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(a, b *Row) int { return cmp.Compare(a.Kind, b.Kind) })
	return out
}
