package rulebook

import (
	"errors"
	"net/netip"
	"regexp"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail is what is known of a message for one recipient.
type Mail struct {
	ToAccount, FromAccount mail.Login // the customers who get it and who send it; empty: there is none
	From, To               mail.Address
	Queue                  spool.QueueName
	NextHop                string     // the host to which it is pushed, or the domain in the world
	Client                 netip.Addr // not valid: there is none, or nobody knows
	Helo                   string
	Subject                string
}

const nullSender = "<>"

// pattern is a condition on a text. Its zero value matches all.
type pattern struct{ re *regexp.Regexp }

func (p pattern) matches(s string) bool { return p.re == nil || p.re.MatchString(s) }

func isRegexp(s string) bool { return len(s) > 2 && s[0] == '/' && s[len(s)-1] == '/' }

func hasWildcard(s string) bool { return strings.ContainsAny(s, "*?") }

// compilePattern reads /REGEXP/ (RE2), which may match anywhere, or a text with * and ?, which is the whole unless
// anywhere says otherwise. Case never counts.
func compilePattern(name, s string, unanchored bool) (pattern, error) {
	expr := strings.NewReplacer(`\*`, `.*`, `\?`, `.`).Replace(regexp.QuoteMeta(s))
	switch {
	case s == "":
		return pattern{}, nil
	case isRegexp(s):
		expr = s[1 : len(s)-1]
	case !unanchored:
		expr = "^" + expr + "$"
	}
	re, err := regexp.Compile("(?is)" + expr)
	if err != nil {
		return pattern{}, invalidf("%s: %s", name, strings.Replace(err.Error(), "(?is)", "", 1))
	}
	return pattern{re}, nil
}

// addressPattern is the pattern for the whole of an address.
func addressPattern(s string) string {
	switch {
	case s == nullSender:
		return "/^$/"
	case strings.HasPrefix(s, "@"):
		return "*" + s
	}
	return s
}

// Matcher is a rule that is ready for mail. Several goroutines may use it.
type Matcher struct {
	Rule

	domain, recipient, route, sender, helo, subject pattern

	client netip.Prefix
}

// Compile makes one.
func Compile(r Rule) (*Matcher, error) {
	m, c := &Matcher{Rule: r}, &r.Spec.When
	var errs [6]error
	m.domain, errs[0] = compilePattern("domain", c.Domain, false)
	m.recipient, errs[1] = compilePattern("recipient", addressPattern(c.Recipient), false)
	m.route, errs[2] = compilePattern("route", c.Route, false)
	m.sender, errs[3] = compilePattern("sender", addressPattern(c.Sender), false)
	m.helo, errs[4] = compilePattern("helo", c.Helo, false)
	m.subject, errs[5] = compilePattern("subject", c.Subject, true)
	if err := errors.Join(errs[:]...); err != nil || c.Client == "" {
		return m, err
	}
	prefixes, err := mail.ParseNetworks([]string{c.Client})
	if err != nil {
		return m, invalidf("client: %v", err)
	}
	m.client = prefixes[0]
	return m, nil
}

// Matches reports whether all conditions do.
func (m *Matcher) Matches(msg *Mail) bool {
	return m.MatchesEnvelope(msg) && m.subject.matches(msg.Subject)
}

// MatchesEnvelope is Matches for mail whose subject is not known.
func (m *Matcher) MatchesEnvelope(msg *Mail) bool {
	return m.matchesAccount(msg) && (!m.client.IsValid() || m.client.Contains(msg.Client.Unmap().WithZone(""))) &&
		m.sender.matches(string(msg.From)) && m.helo.matches(msg.Helo) && m.recipient.matches(string(msg.To)) && m.matchesDestination(msg)
}

func (m *Matcher) matchesAccount(msg *Mail) bool {
	c := &m.Spec.When
	matches := func(login mail.Login) bool { return login != "" && (c.Account == "" || c.Account == login) }
	switch c.Direction {
	case Sent:
		return matches(msg.FromAccount)
	case Received:
		return matches(msg.ToAccount)
	}
	return c.Account == "" || matches(msg.FromAccount) || matches(msg.ToAccount)
}

func (m *Matcher) matchesDestination(msg *Mail) bool {
	return m.domain.matches(string(msg.To.Domain())) && (m.route.matches(string(msg.Queue)) || msg.NextHop != "" && m.route.matches(msg.NextHop))
}

// TargetsRecipient reports whether the rule singles out the customer, domain or route of l, whoever sends the mail.
func (m *Matcher) TargetsRecipient(msg *Mail) bool {
	c := &m.Spec.When
	return c.Direction != Sent && c.Account+mail.Login(c.Domain+c.Recipient+c.Route) != "" && (c.Account == "" || c.Account == msg.ToAccount) && m.matchesDestination(msg) &&
		(m.recipient.matches(string(msg.To)) || strings.HasSuffix(c.Recipient, "@"+string(msg.To.Domain())))
}

// RuleSet is all rules that have not ended, the oldest first. It does not change.
type RuleSet struct {
	Rules  []*Matcher
	LastID ID // Reader.Newest before the rules were read

	NeedsRoute, NeedsSubject bool // a rule asks for Mail.Hop, or for Mail.Subject: these cost a look
}

// NewRuleSet makes the book of some rules. What the one before has, which may be nil, is not compiled again. A rule that
// cannot be is left out, and the error tells of it.
func NewRuleSet(rules []Rule, prev *RuleSet) (rs *RuleSet, err error) {
	compiled := map[Rule]*Matcher{} // read by name only
	if prev != nil {
		for _, m := range prev.Rules {
			compiled[m.Rule] = m
		}
	}
	rs = &RuleSet{}
	for _, r := range rules {
		if r.Stage >= StageEnded {
			continue
		}
		m := compiled[r]
		if m == nil {
			var cerr error
			if m, cerr = Compile(r); cerr != nil {
				err = invalidf("%s: %v", r.ID, cerr)
				continue
			}
		}
		rs.Rules = append(rs.Rules, m)
		rs.NeedsRoute, rs.NeedsSubject = rs.NeedsRoute || r.Spec.When.Route != "", rs.NeedsSubject || r.Spec.When.Subject != ""
	}
	return rs, err
}

// RejectingRule gives the rule that refuses mail; nil: none does. One that leaves it with its sender comes first.
// whole: the message is there, and rules about its subject are asked instead of the others.
func (rs *RuleSet) RejectingRule(msg *Mail, afterData bool, now mail.Time) (found *Matcher) {
	for _, m := range rs.Rules {
		if m.Spec.Action != Refuse || (m.Spec.When.Subject != "") != afterData || !m.IsActive(now) || !m.Matches(msg) {
			continue
		}
		if !m.Spec.Permanent {
			return m
		}
		if found == nil {
			found = m
		}
	}
	return found
}

// SuspendingRule gives the rule by which mail is not delivered now; nil: there is none.
func (rs *RuleSet) SuspendingRule(msg *Mail, now mail.Time) *Matcher {
	for _, m := range rs.Rules {
		if m.Spec.Action == Suspend && m.IsActive(now) && m.Matches(msg) {
			return m
		}
	}
	return nil
}
