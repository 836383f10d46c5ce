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
	For, By  mail.Login // the customers who get it and who send it; empty: there is none
	From, To mail.Address
	Queue    spool.QueueName
	Hop      string     // the host to which it is pushed, or the domain in the world
	Client   netip.Addr // not valid: there is none, or nobody knows
	Helo     string
	Subject  string
}

const nullSender = "<>"

// pattern is a condition on a text. Its zero value matches all.
type pattern struct{ re *regexp.Regexp }

func (p pattern) matches(s string) bool { return p.re == nil || p.re.MatchString(s) }

func isRegexp(s string) bool { return len(s) > 2 && s[0] == '/' && s[len(s)-1] == '/' }

func isWild(s string) bool { return strings.ContainsAny(s, "*?") }

// compile reads /REGEXP/ (RE2), which may match anywhere, or a text with * and ?, which is the whole unless
// anywhere says otherwise. Case never counts.
func compile(name, s string, anywhere bool) (pattern, error) {
	expr := strings.NewReplacer(`\*`, `.*`, `\?`, `.`).Replace(regexp.QuoteMeta(s))
	switch {
	case s == "":
		return pattern{}, nil
	case isRegexp(s):
		expr = s[1 : len(s)-1]
	case !anywhere:
		expr = "^" + expr + "$"
	}
	re, err := regexp.Compile("(?is)" + expr)
	if err != nil {
		return pattern{}, invalid("%s: %s", name, strings.Replace(err.Error(), "(?is)", "", 1))
	}
	return pattern{re}, nil
}

// ofAddress is the pattern for the whole of an address.
func ofAddress(s string) string {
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
	m, c := &Matcher{Rule: r}, &r.Terms.When
	var errs [6]error
	m.domain, errs[0] = compile("domain", c.Domain, false)
	m.recipient, errs[1] = compile("recipient", ofAddress(c.Recipient), false)
	m.route, errs[2] = compile("route", c.Route, false)
	m.sender, errs[3] = compile("sender", ofAddress(c.Sender), false)
	m.helo, errs[4] = compile("helo", c.Helo, false)
	m.subject, errs[5] = compile("subject", c.Subject, true)
	if err := errors.Join(errs[:]...); err != nil || c.Client == "" {
		return m, err
	}
	all, err := mail.ParseNetworks([]string{c.Client})
	if err != nil {
		return m, invalid("client: %v", err)
	}
	m.client = all[0]
	return m, nil
}

// Matches reports whether all conditions do.
func (m *Matcher) Matches(l *Mail) bool { return m.MayMatch(l) && m.subject.matches(l.Subject) }

// MayMatch is Matches for mail whose subject is not known.
func (m *Matcher) MayMatch(l *Mail) bool {
	return m.whose(l) && (!m.client.IsValid() || m.client.Contains(l.Client.Unmap().WithZone(""))) &&
		m.sender.matches(string(l.From)) && m.helo.matches(l.Helo) && m.recipient.matches(string(l.To)) && m.leads(l)
}

func (m *Matcher) whose(l *Mail) bool {
	c := &m.Terms.When
	is := func(login mail.Login) bool { return login != "" && (c.Account == "" || c.Account == login) }
	switch c.Way {
	case Sent:
		return is(l.By)
	case Received:
		return is(l.For)
	}
	return c.Account == "" || is(l.By) || is(l.For)
}

func (m *Matcher) leads(l *Mail) bool {
	return m.domain.matches(string(l.To.Domain())) && (m.route.matches(string(l.Queue)) || l.Hop != "" && m.route.matches(l.Hop))
}

// Singles reports whether the rule singles out the customer, domain or route of l, whoever sends the mail.
func (m *Matcher) Singles(l *Mail) bool {
	c := &m.Terms.When
	return c.Way != Sent && c.Account+mail.Login(c.Domain+c.Recipient+c.Route) != "" && (c.Account == "" || c.Account == l.For) && m.leads(l) &&
		(m.recipient.matches(string(l.To)) || strings.HasSuffix(c.Recipient, "@"+string(l.To.Domain())))
}

// Book is all rules that have not ended, the oldest first. It does not change.
type Book struct {
	Rules  []*Matcher
	Newest ID // Reader.Newest before the rules were read

	Routes, Subjects bool // a rule asks for Mail.Hop, or for Mail.Subject: these cost a look
}

// Open makes the book of some rules. What the one before has, which may be nil, is not compiled again. A rule that
// cannot be is left out, and the error tells of it.
func Open(all []Rule, before *Book) (b *Book, err error) {
	known := map[Rule]*Matcher{} // read by name only
	if before != nil {
		for _, m := range before.Rules {
			known[m.Rule] = m
		}
	}
	b = &Book{}
	for _, r := range all {
		if r.Stage >= Ended {
			continue
		}
		m := known[r]
		if m == nil {
			var cerr error
			if m, cerr = Compile(r); cerr != nil {
				err = invalid("%s: %v", r.ID, cerr)
				continue
			}
		}
		b.Rules = append(b.Rules, m)
		b.Routes, b.Subjects = b.Routes || r.Terms.When.Route != "", b.Subjects || r.Terms.When.Subject != ""
	}
	return b, err
}

// Refuses gives the rule that refuses mail; nil: none does. One that leaves it with its sender comes first.
// whole: the message is there, and rules about its subject are asked instead of the others.
func (b *Book) Refuses(l *Mail, whole bool, now mail.Time) (found *Matcher) {
	for _, m := range b.Rules {
		if m.Terms.Action != Refuse || (m.Terms.When.Subject != "") != whole || !m.InForce(now) || !m.Matches(l) {
			continue
		}
		if !m.Terms.Permanent {
			return m
		}
		if found == nil {
			found = m
		}
	}
	return found
}

// Suspends gives the rule by which mail is not delivered now; nil: there is none.
func (b *Book) Suspends(l *Mail, now mail.Time) *Matcher {
	for _, m := range b.Rules {
		if m.Terms.Action == Suspend && m.InForce(now) && m.Matches(l) {
			return m
		}
	}
	return nil
}
