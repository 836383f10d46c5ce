package rulebook

import (
	"errors"
	"net/netip"
	"regexp"
	"regexp/syntax"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail holds the attributes of a message and one of its recipients that rules are matched against.
type Mail struct {
	ToAccount, FromAccount mail.Login // the receiving and sending customers; empty if there is none
	ToOwner, FromOwner     mail.Login // their owners, if they are user mailboxes
	From, To               mail.Address
	Queue                  spool.QueueName
	NextHop                string     // the host of the customer's route, or the remote domain
	Client                 netip.Addr // invalid if there is no SMTP client or it is unknown
	Helo                   string
	Subject                string
}

const nullSender = "<>"

// pattern is a compiled condition on a string. The zero value matches everything.
type pattern struct{ re *regexp.Regexp }

func (p pattern) matches(s string) bool { return p.re == nil || p.re.MatchString(s) }

func isRegexp(s string) bool { return len(s) > 2 && s[0] == '/' && s[len(s)-1] == '/' }

func hasWildcard(s string) bool { return strings.ContainsAny(s, "*?") }

// compilePattern compiles /REGEXP/ (RE2 syntax) or a wildcard pattern with * and ?. A regular expression may match
// anywhere. A wildcard pattern must match the whole string unless unanchored is set. Both are case-insensitive.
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
	const flags = "(?is)"
	re, err := regexp.Compile(flags + expr)
	if e, ok := errors.AsType[*syntax.Error](err); ok {
		e.Expr = strings.Replace(e.Expr, flags, "", 1) // the operator has not written them
	}
	if err != nil {
		return pattern{}, mail.InvalidField(name, "%v", err)
	}
	return pattern{re}, nil
}

// addressPattern expands the shorthands <> and @DOMAIN to patterns for a whole address.
func addressPattern(s string) string {
	switch {
	case s == nullSender:
		return "/^$/"
	case strings.HasPrefix(s, "@"):
		return "*" + s
	}
	return s
}

// Matcher is a compiled rule. It is safe for concurrent use.
type Matcher struct {
	Rule

	domain, recipient, route, sender, helo, subject pattern

	client netip.Prefix
}

// Compile compiles the conditions of r.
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
		return m, mail.InvalidField("client", "%v", err)
	}
	m.client = prefixes[0]
	return m, nil
}

// Matches reports whether msg meets all conditions of the rule.
func (m *Matcher) Matches(msg *Mail) bool {
	return m.MatchesEnvelope(msg) && m.subject.matches(msg.Subject)
}

// MatchesEnvelope is like Matches but ignores the subject condition.
func (m *Matcher) MatchesEnvelope(msg *Mail) bool {
	return m.matchesAccount(msg) && (!m.client.IsValid() || m.client.Contains(msg.Client.Unmap().WithZone(""))) &&
		m.sender.matches(string(msg.From)) && m.helo.matches(msg.Helo) && m.recipient.matches(string(msg.To)) && m.matchesDestination(msg)
}

func (m *Matcher) matchesAccount(msg *Mail) bool {
	c := &m.Spec.When
	sent, received := m.coversAccount(msg.FromAccount, msg.FromOwner), m.coversAccount(msg.ToAccount, msg.ToOwner)
	switch c.Direction {
	case Sent:
		return sent
	case Received:
		return received
	}
	return c.Account == "" || sent || received
}

// coversAccount reports whether the rule applies to a customer's login. A rule that names an account also covers its
// user mailboxes.
func (m *Matcher) coversAccount(login, owner mail.Login) bool {
	named := m.Spec.When.Account
	return login != "" && (named == "" || named == login || named == owner)
}

func (m *Matcher) matchesDestination(msg *Mail) bool {
	return m.domain.matches(string(msg.To.Domain())) && (m.route.matches(string(msg.Queue)) || msg.NextHop != "" && m.route.matches(msg.NextHop))
}

// TargetsRecipient reports whether the rule specifically names the receiving account, domain or route of msg.
// Conditions on the sender are ignored.
func (m *Matcher) TargetsRecipient(msg *Mail) bool {
	c := &m.Spec.When
	return c.Direction != Sent && c.Account+mail.Login(c.Domain+c.Recipient+c.Route) != "" && (c.Account == "" || m.coversAccount(msg.ToAccount, msg.ToOwner)) && m.matchesDestination(msg) &&
		(m.recipient.matches(string(msg.To)) || strings.HasSuffix(c.Recipient, "@"+string(msg.To.Domain())))
}

// RuleSet holds all rules that have not reached StageEnded, compiled and oldest first. It is immutable once in use.
type RuleSet struct {
	Rules  []*Matcher
	LastID ID // Reader.LastID, read before the rules

	NeedsRoute, NeedsSubject bool // a rule uses Mail.NextHop or Mail.Subject, which each take an extra read
}

// NewRuleSet compiles rules. It reuses the matchers of unchanged rules from prev, which may be nil. A rule that
// fails to compile is omitted and reported in err, and rs is still usable.
func NewRuleSet(rules []Rule, prev *RuleSet) (rs *RuleSet, err error) {
	compiled := map[Rule]*Matcher{} // never iterated, so map order does not matter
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
				err = mail.Failf(mail.Invalid, "%s: %v", r.ID, cerr)
				continue
			}
		}
		rs.Rules = append(rs.Rules, m)
		rs.NeedsRoute, rs.NeedsSubject = rs.NeedsRoute || r.Spec.When.Route != "", rs.NeedsSubject || r.Spec.When.Subject != ""
	}
	return rs, err
}

// RejectingRule returns the active rule that refuses msg, or nil if there is none. A temporary refusal takes
// precedence over a permanent one. If afterData is set, only rules with a subject condition are checked; otherwise
// only rules without one are.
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

// SuspendingRule returns the first active rule that suspends delivery of msg, or nil if there is none.
func (rs *RuleSet) SuspendingRule(msg *Mail, now mail.Time) *Matcher {
	for _, m := range rs.Rules {
		if m.Spec.Action == Suspend && m.IsActive(now) && m.Matches(msg) {
			return m
		}
	}
	return nil
}
