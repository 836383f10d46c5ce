package session

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// NextHop is where an outbound message is sent. The zero NextHop means the MX hosts of the recipient's domain.
type NextHop struct {
	Route nexthop.Route // the smarthost, with its port and password
	Err   error         // why the next hop cannot be determined now

	MaxMessages int // messages per connection to an MX host; 0 means no limit
}

// IsDirect reports whether mail goes to the MX hosts of the recipient's domain.
func (h NextHop) IsDirect() bool { return h.Route.Host == "" && h.Err == nil }

// Target returns the servers for mail to d.
func (h NextHop) Target(ctx context.Context, c *smtpclient.Client, mxPort int, d mail.Domain) (smtpclient.Target, *smtpclient.ConnectError) {
	switch {
	case h.Err != nil:
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: h.Err}
	case h.IsDirect():
		t, connErr := c.ResolveMX(ctx, d, uint16(mxPort))
		t.MaxMessages = h.MaxMessages
		return t, connErr
	}
	t := smtpclient.RouteTarget(h.Route)
	t.Name = h.Server() // without the user name, because errors reach senders in DSNs
	return t, nil
}

// Server returns the smarthost as "host:port".
func (h NextHop) Server() string {
	return net.JoinHostPort(h.Route.Host, strconv.Itoa(int(h.Route.Port)))
}

// SmarthostRule selects the next hop for some outbound mail. A message matches if its recipient matches Domains or
// MX, and its sender matches Senders or Accounts. A pair of empty lists matches everything.
type SmarthostRule struct {
	NextHop
	Key string // the setting that defines the rule

	Domains  []mail.Domain // recipient domains, with their subdomains
	MX       []mail.Domain // names of most preferred MX hosts, with their subdomains
	Senders  []string      // envelope senders: addresses, domains with their subdomains, or NullSender
	Accounts []mail.Login  // accounts that submitted or forwarded the message, with their user mailboxes
}

// NullSender is the entry of SmarthostRule.Senders that matches the sender of DSNs.
const NullSender = "<>"

// MatchesAllDomains reports whether the rule has no condition on the recipient.
func (r *SmarthostRule) MatchesAllDomains() bool { return len(r.Domains)+len(r.MX) == 0 }

// MatchesAllSenders reports whether the rule has no condition on the sender.
func (r *SmarthostRule) MatchesAllSenders() bool { return len(r.Senders)+len(r.Accounts) == 0 }

func (r *SmarthostRule) matchesSender(dir Directory, m *spool.Message) bool {
	if r.MatchesAllSenders() {
		return true
	}
	if m.Sender != nil && len(r.Accounts) > 0 {
		a, _ := dir.Account(m.Sender.Login) // an unreadable record has no owner
		isOwned := a != nil && slices.Contains(r.Accounts, a.Owner)
		if isOwned || slices.Contains(r.Accounts, m.Sender.Login) {
			return true
		}
	}
	return slices.ContainsFunc(r.Senders, func(s string) bool {
		if m.From.IsNull() {
			return s == NullSender
		}
		return strings.EqualFold(s, string(m.From)) || isInDomain(string(m.From.Domain()), s)
	})
}

// isInDomain reports whether name is the lowercase domain or one of its subdomains.
func isInDomain(name, domain string) bool {
	return strings.HasSuffix("."+strings.ToLower(name), "."+domain)
}

func anyInDomains(names []string, domains []mail.Domain) bool {
	return slices.ContainsFunc(domains, func(d mail.Domain) bool {
		return slices.ContainsFunc(names, func(name string) bool { return isInDomain(name, string(d)) })
	})
}

// SmarthostRules is an ordered list of rules, of which the first match applies. Other mail is delivered directly.
type SmarthostRules []SmarthostRule

// ForDomain returns the rules that can apply to mail for d. The last one matches all senders. primaryMX is called at
// most once, and only if a rule needs it. If it fails, such a rule counts as matching and has the error as its next
// hop, so that its mail is deferred instead of taking another way.
func (rules SmarthostRules) ForDomain(d mail.Domain, primaryMX func() ([]string, error)) (out SmarthostRules) {
	var hosts []string
	var err error
	primaryMX = sync.OnceValues(primaryMX)
	for _, r := range rules {
		if !r.MatchesAllDomains() && !anyInDomains([]string{string(d)}, r.Domains) {
			if len(r.MX) > 0 {
				hosts, err = primaryMX()
			}
			if len(r.MX) > 0 && err != nil {
				r.NextHop = NextHop{Err: err}
			} else if !anyInDomains(hosts, r.MX) {
				continue
			}
		}
		if out = append(out, r); r.MatchesAllSenders() {
			return out
		}
	}
	return append(out, SmarthostRule{})
}

// Resolve is like ForDomain, but looks the MX records up.
func (rules SmarthostRules) Resolve(ctx context.Context, dns host.DNS, d mail.Domain) SmarthostRules {
	return rules.ForDomain(d, func() ([]string, error) {
		if strings.HasPrefix(string(d), "[") {
			return nil, nil
		}
		mxs, _, err := dns.MX(ctx, string(d))
		if len(mxs) == 0 && err != nil && !host.IsNotFound(err) {
			return nil, fmt.Errorf("cannot choose the next hop: MX lookup for %s failed: %w", d, host.SimplifyError(err))
		}
		return PrimaryMX(d, mxs), nil
	})
}

// PrimaryMX returns the names of the most preferred MX hosts of d. Without MX records, that is d itself (RFC 5321
// section 5.1).
func PrimaryMX(d mail.Domain, mxs []*net.MX) (hosts []string) {
	if len(mxs) == 0 {
		return []string{string(d)}
	}
	best := slices.MinFunc(mxs, func(a, b *net.MX) int { return int(a.Pref) - int(b.Pref) }).Pref
	for _, m := range mxs {
		if m.Pref == best {
			hosts = append(hosts, strings.TrimSuffix(m.Host, "."))
		}
	}
	return hosts
}

// IsSplit reports whether the rules for a domain have more than one next hop, so that the sender decides.
func (rules SmarthostRules) IsSplit() bool {
	return slices.ContainsFunc(rules, func(r SmarthostRule) bool { return r.NextHop != rules[0].NextHop })
}

// HasDirect reports whether a rule delivers directly.
func (rules SmarthostRules) HasDirect() bool {
	return slices.ContainsFunc(rules, func(r SmarthostRule) bool { return r.IsDirect() })
}

// nextHop returns the next hop of m according to the rules for its domain.
func (rules SmarthostRules) nextHop(dir Directory, m *spool.Message) NextHop {
	for i := range rules {
		if rules[i].matchesSender(dir, m) {
			return rules[i].NextHop
		}
	}
	return NextHop{}
}
