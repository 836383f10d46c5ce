package rulebook

import (
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
)

func invalid(format string, args ...any) error {
	return mail.Fail(mail.Invalid, fmt.Sprintf(format, args...))
}

// Check reads terms as people give them, and says what cannot work. Errors are mail.Invalid, and begin with the
// name of what is wrong. all: they may be about all mail.
//
// It is for whoever proposes a rule: what is a regular expression may differ from build to build.
func Check(t Terms, all bool) (Terms, error) {
	var err error
	if t.When, err = checkConditions(t.When); err != nil {
		return t, err
	}
	if err := t.possible(); err != nil {
		return t, err
	}
	if _, err := Compile(Rule{Terms: t}); err != nil {
		return t, err
	}
	if !all && t.When.wide() {
		return t, invalid("all: this rule would match %s; add a condition, or confirm with all", Conditions{Way: t.When.Way})
	}
	return t, nil
}

// possible refuses what cannot go together.
func (t *Terms) possible() error {
	c, keeps := &t.When, t.Action.Keeps()
	switch {
	case !keeps && t.Action != Refuse && t.Action != Limit:
		return invalid("action: unknown value %q; use hold, suspend, refuse or limit", t.Action)
	case c.Way != "" && c.Way != Sent && c.Way != Received:
		return invalid("way: unknown direction %q; use sent or received", c.Way)
	case t.Permanent && t.Action != Refuse:
		return invalid("permanent: applies only to refuse rules")
	case t.Reply != "" && keeps:
		return invalid("reply: hold and suspend rules accept the message, so they have no reply text")
	case len(t.Reply) > MaxText || strings.ContainsFunc(t.Reply, func(r rune) bool { return r < ' ' || r > '~' }):
		return invalid("reply: must be one line of ASCII text, at most %d characters", MaxText)
	case t.Action != Limit && (t.Rate != 0 || t.Period != 0):
		return invalid("rate: applies only to limit rules")
	case t.Action == Limit && (t.Rate < 1 || t.Rate > MaxRate || t.Period < MinPeriod || t.Period > MaxPeriod):
		return invalid("rate: a limit rule needs a rate such as 100/1h: 1 to %d messages per 1m to 1d", MaxRate)
	case t.Action == Suspend && c.Client+c.Helo+c.Subject != "":
		return invalid("action: a suspend rule applies at delivery and cannot match the client, HELO or subject; use hold")
	case len(t.Reply) > 3 && strings.Trim(t.Reply[:3], "0123456789") == "" && strings.ContainsAny(t.Reply[:1], "45") && t.Reply[3] == ' ':
		return invalid("reply: omit the reply code; it is 451, or 550 for a permanent rule")
	case t.Action == Suspend && spool.QueueName(c.Route).IsMailbox():
		return invalid("route: a mailbox is never pushed, so there is nothing to suspend; use hold")
	case !keeps && c.Subject != "" && c.aboutRecipients():
		return invalid("subject: is checked after DATA, where a rejection affects all recipients; " +
			"remove the account, domain, recipient and route conditions (account is allowed for outbound mail), or use hold")
	}
	return nil
}

func (c *Conditions) aboutRecipients() bool {
	return c.Domain+c.Recipient+c.Route != "" || c.Way == Received || c.Account != "" && c.Way != Sent
}

// wide reports conditions that any mail meets, in one way at least.
func (c *Conditions) wide() bool {
	for _, p := range []string{c.Domain, c.Recipient, c.Route, c.Sender, c.Helo, c.Subject} {
		if strings.Trim(p, "*?@./^$+") != "" {
			return false
		}
	}
	return c.Account == "" && (c.Client == "" || strings.HasSuffix(c.Client, "/0"))
}

func checkConditions(c Conditions) (Conditions, error) {
	account := string(c.Account)
	for _, f := range []struct {
		name string
		text *string
		read func(string) (string, error)
	}{
		{"account", &account, readLogin}, {"domain", &c.Domain, readDomain}, {"recipient", &c.Recipient, readRecipient}, {"route", &c.Route, readRoute},
		{"sender", &c.Sender, readAddress}, {"client", &c.Client, readClient}, {"helo", &c.Helo, nil}, {"subject", &c.Subject, nil},
	} {
		if *f.text == "" {
			continue
		}
		text := strings.TrimSpace(*f.text)
		err := checkText(text)
		if err == nil && f.read != nil && (!isRegexp(text) || f.name == "account" || f.name == "client") {
			text, err = f.read(strings.ToLower(idn.StripInvisible(text)))
		}
		if err != nil {
			return c, invalid("%s: %v", f.name, err)
		}
		*f.text = text
	}
	c.Account = mail.Login(account)
	return c, nil
}

func checkText(s string) error {
	switch {
	case strings.TrimSpace(s) == "":
		return errors.New("must not be empty")
	case len(s) > MaxText:
		return fmt.Errorf("too long: %d bytes (limit %d)", len(s), MaxText)
	case !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl):
		return errors.New("must be one line of text without control characters")
	}
	return nil
}

func readLogin(s string) (string, error) {
	login, err := mail.ParseLogin(s)
	return string(login), err
}

// readDomain takes wildcards for letters.
func readDomain(s string) (string, error) {
	labels := strings.Split(strings.TrimSuffix(strings.TrimPrefix(s, "@"), "."), ".")
	for i := range labels {
		if !isWild(labels[i]) {
			labels[i] = idn.ToASCII(labels[i])
		}
	}
	s = strings.Join(labels, ".")
	if _, err := mail.ParseDomain(tamed(s)); err != nil {
		return "", fmt.Errorf("invalid domain %q; use example.com, *.example.com or /REGEXP/", s)
	}
	return s, nil
}

func tamed(s string) string { return strings.NewReplacer("*", "x", "?", "x").Replace(s) }

// readAddress gives <>, an address, @DOMAIN, or a pattern for the whole address.
func readAddress(s string) (string, error) {
	if s == nullSender || s == "mailer-daemon" {
		return nullSender, nil
	}
	if i := strings.LastIndexByte(s, '<'); i >= 0 && strings.HasSuffix(s, ">") { // copied from a header
		s = s[i+1 : len(s)-1]
	}
	wrong := fmt.Errorf("invalid address %q; use anna@example.com, example.com, *@*.example.com, <> or /REGEXP/", s)
	at := strings.LastIndexByte(s, '@')
	if at < 0 && isWild(s) && !strings.ContainsAny(s, " ,") {
		return s, nil
	}
	domain, err := readDomain(s[at+1:])
	if err != nil || at < 0 && !strings.Contains(domain, ".") {
		return "", wrong
	}
	s = s[:max(at, 0)] + "@" + domain
	if _, err := mail.ParseAddress(tamed(s)); at > 0 && err != nil {
		return "", wrong
	}
	return s, nil
}

func readRecipient(s string) (string, error) {
	s, err := readAddress(s)
	if s == nullSender {
		return "", errors.New("only a sender can be empty")
	}
	return s, err
}

func readRoute(s string) (string, error) {
	wrong := fmt.Errorf("invalid route %q; use account/LOGIN, mailbox/LOGIN, out/DOMAIN, or the destination host", s)
	q := spool.QueueName(s)
	switch {
	case q.IsOutbound():
		d, err := readDomain(string(q.Domain()))
		return string(spool.OutboundQueue(mail.Domain(d))), err
	case q.IsFetchable():
		if _, err := mail.ParseLogin(tamed(string(q.Login()))); err != nil {
			return "", wrong
		}
		return s, nil
	case isWild(s):
		return readDomain(s)
	}
	r, err := directory.ParseRoute(s)
	if err != nil || !strings.ContainsAny(r.Host, ".:") && r.Host != "localhost" { // one word is more likely a login
		return "", wrong
	}
	return r.Host, nil
}

// readClient takes an address as logs have it, too: [192.0.2.1].
func readClient(s string) (string, error) {
	all, err := mail.ParseNetworks([]string{strings.TrimPrefix(strings.Trim(s, "[]"), "ipv6:")})
	if err != nil {
		return "", err
	}
	p := all[0]
	if p.Addr().Is4In6() {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	if p.IsSingleIP() {
		return p.Addr().String(), nil
	}
	return p.String(), nil
}

// ParseRate reads so many messages in so long: 100/1h, or 100/h.
func ParseRate(s string) (rate int64, period time.Duration, err error) {
	count, per, _ := strings.Cut(strings.ReplaceAll(strings.ToLower(s), " ", ""), "/")
	if unit, ok := map[string]string{"m": "m", "min": "m", "minute": "m", "h": "h", "hour": "h", "d": "d", "day": "d"}[per]; ok {
		per = "1" + unit
	}
	rate, rerr := strconv.ParseInt(count, 10, 64)
	period, perr := mail.ParseDuration(per)
	if rerr != nil || perr != nil {
		return 0, 0, invalid("rate: invalid value %q; use messages per period, such as 100/1h or 20/10m", s)
	}
	return rate, period, nil
}

// RateText is what ParseRate reads; empty: there is no limit.
func (t *Terms) RateText() string {
	switch {
	case t.Action != Limit:
		return ""
	case t.Period%time.Hour == 0:
		return fmt.Sprintf("%d/%dh", t.Rate, t.Period/time.Hour)
	case t.Period%time.Minute == 0:
		return fmt.Sprintf("%d/%dm", t.Rate, t.Period/time.Minute)
	}
	return fmt.Sprintf("%d/%s", t.Rate, t.Period)
}

// ParseLife reads how long a rule lasts: UsualLife where nothing is said, and 0 for "never".
func ParseLife(s string) (time.Duration, error) {
	switch s = strings.ToLower(strings.TrimSpace(s)); s {
	case "":
		return UsualLife, nil
	case "never", "ever":
		return 0, nil
	}
	d, err := mail.ParseDuration(s)
	if err != nil || d < time.Second || d > MaxLife {
		return 0, invalid("for: invalid duration %q; use a value such as 30m, 4h or 7d (at most 366d), or never for no expiry", s)
	}
	return d, nil
}
