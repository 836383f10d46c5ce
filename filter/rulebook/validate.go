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

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// Normalize validates a Spec entered by a user and returns it in canonical form. Errors are of kind mail.Invalid
// and name the invalid field. A rule that matches all mail is rejected unless allowAll is set.
//
// Normalize must run before a rule is proposed and not when it is applied, because builds may differ in the regular
// expressions that they accept.
func Normalize(s Spec, allowAll bool) (Spec, error) {
	var err error
	if s.When, err = normalizeConditions(s.When); err != nil {
		return s, err
	}
	if err := s.validate(); err != nil {
		return s, err
	}
	if _, err := Compile(Rule{Spec: s}); err != nil {
		return s, err
	}
	if !allowAll && s.When.matchesAll() {
		return s, mail.InvalidField("all", "this rule would match %s; add a condition, or confirm with all", Conditions{Direction: s.When.Direction}).
			WithCode(mail.CodeConfirmationRequired)
	}
	return s, nil
}

// validate rejects invalid values and incompatible combinations of fields.
func (s *Spec) validate() error {
	c, holds := &s.When, s.Action.HoldsMail()
	switch {
	case !holds && s.Action != Refuse && s.Action != Limit:
		return mail.InvalidField("action", "unknown value %q; use hold, suspend, refuse or limit", s.Action)
	case c.Direction != "" && c.Direction != Sent && c.Direction != Received:
		return mail.InvalidField("way", "unknown direction %q; use sent or received", c.Direction)
	case s.Permanent && s.Action != Refuse:
		return mail.InvalidField("permanent", "applies only to refuse rules")
	case s.Reply != "" && holds:
		return mail.InvalidField("reply", "hold and suspend rules accept the message, so they have no reply text")
	case len(s.Reply) > MaxText || strings.ContainsFunc(s.Reply, func(r rune) bool { return r < ' ' || r > '~' }):
		return mail.InvalidField("reply", "must be one line of ASCII text, at most %d characters", MaxText)
	case s.Action != Limit && (s.Rate != 0 || s.Period != 0):
		return mail.InvalidField("rate", "applies only to limit rules")
	case s.Action == Limit && (s.Rate < 1 || s.Rate > MaxRate || s.Period < MinPeriod || s.Period > MaxPeriod):
		return mail.InvalidField("rate", "a limit rule needs a rate such as 100/1h: 1 to %d messages per 1m to 1d", MaxRate)
	case s.Action == Suspend && c.Client+c.Helo+c.Subject != "":
		return mail.InvalidField("action", "a suspend rule applies at delivery and cannot match the client, HELO or subject; use hold")
	case len(s.Reply) > 3 && strings.Trim(s.Reply[:3], "0123456789") == "" && strings.ContainsAny(s.Reply[:1], "45") && s.Reply[3] == ' ':
		return mail.InvalidField("reply", "omit the reply code; it is 451, or 550 for a permanent rule")
	case s.Action == Suspend && spool.QueueName(c.Route).IsMailbox():
		return mail.InvalidField("route", "a mailbox is never pushed, so there is nothing to suspend; use hold")
	case !holds && c.Subject != "" && c.dependsOnRecipient():
		return mail.InvalidField("subject", "is checked after DATA, where a rejection affects all recipients; "+
			"remove the account, domain, recipient and route conditions (account is allowed for outbound mail), or use hold")
	}
	return nil
}

func (c *Conditions) dependsOnRecipient() bool {
	return c.Domain+c.Recipient+c.Route != "" || c.Direction == Received || c.Account != "" && c.Direction != Sent
}

// matchesAll reports whether the conditions match all mail in at least one direction.
func (c *Conditions) matchesAll() bool {
	for _, p := range []string{c.Domain, c.Recipient, c.Route, c.Sender, c.Helo, c.Subject} {
		if strings.Trim(p, "*?@./^$+") != "" {
			return false
		}
	}
	return c.Account == "" && (c.Client == "" || strings.HasSuffix(c.Client, "/0"))
}

func normalizeConditions(c Conditions) (Conditions, error) {
	account := string(c.Account)
	for _, f := range []struct {
		name  string
		text  *string
		parse func(string) (string, error)
	}{
		{"account", &account, parseLogin}, {"domain", &c.Domain, parseDomain}, {"recipient", &c.Recipient, parseRecipient}, {"route", &c.Route, parseRoute},
		{"sender", &c.Sender, parseAddress}, {"client", &c.Client, parseClient}, {"helo", &c.Helo, nil}, {"subject", &c.Subject, nil},
	} {
		if *f.text == "" {
			continue
		}
		text := strings.TrimSpace(*f.text)
		err := checkText(text)
		if err == nil && f.parse != nil && (!isRegexp(text) || f.name == "account" || f.name == "client") {
			text, err = f.parse(strings.ToLower(idn.StripInvisible(text)))
		}
		if err != nil {
			return c, mail.InvalidField(f.name, "%v", err)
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

func parseLogin(s string) (string, error) {
	login, err := mail.ParseLogin(s)
	return string(login), err
}

// parseDomain normalizes a domain that may contain wildcards. For validation, they count as ordinary characters.
func parseDomain(s string) (string, error) {
	labels := strings.Split(strings.TrimSuffix(strings.TrimPrefix(s, "@"), "."), ".")
	for i := range labels {
		if !hasWildcard(labels[i]) {
			labels[i] = idn.ToASCII(labels[i])
		}
	}
	s = strings.Join(labels, ".")
	if _, err := mail.ParseDomain(replaceWildcards(s)); err != nil {
		return "", fmt.Errorf("invalid domain %q; use example.com, *.example.com or /REGEXP/", s)
	}
	return s, nil
}

func replaceWildcards(s string) string { return strings.NewReplacer("*", "x", "?", "x").Replace(s) }

// parseAddress normalizes an address condition to <>, an address, @DOMAIN or a pattern for the whole address.
func parseAddress(s string) (string, error) {
	if s == nullSender || s == "mailer-daemon" {
		return nullSender, nil
	}
	if i := strings.LastIndexByte(s, '<'); i >= 0 && strings.HasSuffix(s, ">") { // copied from a header
		s = s[i+1 : len(s)-1]
	}
	errInvalid := fmt.Errorf("invalid address %q; use anna@example.com, example.com, *@*.example.com, <> or /REGEXP/", s)
	at := strings.LastIndexByte(s, '@')
	if at < 0 && hasWildcard(s) && !strings.ContainsAny(s, " ,") {
		return s, nil
	}
	domain, err := parseDomain(s[at+1:])
	if err != nil || at < 0 && !strings.Contains(domain, ".") {
		return "", errInvalid
	}
	s = s[:max(at, 0)] + "@" + domain
	if _, err := mail.ParseAddress(replaceWildcards(s)); at > 0 && err != nil {
		return "", errInvalid
	}
	return s, nil
}

func parseRecipient(s string) (string, error) {
	s, err := parseAddress(s)
	if s == nullSender {
		return "", errors.New("only a sender can be empty")
	}
	return s, err
}

func parseRoute(s string) (string, error) {
	errInvalid := fmt.Errorf("invalid route %q; use account/LOGIN, mailbox/LOGIN, out/DOMAIN, or the destination host", nexthop.Redact(s))
	q := spool.QueueName(s)
	switch {
	case q.IsOutbound():
		d, err := parseDomain(string(q.Domain()))
		return string(spool.OutboundQueue(mail.Domain(d))), err
	case q.IsFetchable():
		if _, err := mail.ParseLogin(replaceWildcards(string(q.Login()))); err != nil {
			return "", errInvalid
		}
		return s, nil
	case hasWildcard(s):
		return parseDomain(s)
	}
	r, err := nexthop.Parse(s)
	if err != nil || r.IsExtended() || !strings.ContainsAny(r.Host, ".:") && r.Host != "localhost" { // a name without dots is more likely a login
		return "", errInvalid
	}
	return r.Host, nil
}

// parseClient normalizes an IP address or network. It also accepts the bracketed form used in logs, such as
// [192.0.2.1].
func parseClient(s string) (string, error) {
	prefixes, err := mail.ParseNetworks([]string{strings.TrimPrefix(strings.Trim(s, "[]"), "ipv6:")})
	if err != nil {
		return "", err
	}
	p := prefixes[0]
	if p.Addr().Is4In6() {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	if p.IsSingleIP() {
		return p.Addr().String(), nil
	}
	return p.String(), nil
}

// ParseRate parses a number of messages per period, such as 100/1h or 100/h.
func ParseRate(s string) (rate int64, period time.Duration, err error) {
	count, per, _ := strings.Cut(strings.ReplaceAll(strings.ToLower(s), " ", ""), "/")
	if unit, ok := map[string]string{"m": "m", "min": "m", "minute": "m", "h": "h", "hour": "h", "d": "d", "day": "d"}[per]; ok {
		per = "1" + unit
	}
	rate, rerr := strconv.ParseInt(count, 10, 64)
	period, perr := mail.ParseDuration(per)
	if rerr != nil || perr != nil {
		return 0, 0, mail.InvalidField("rate", "invalid value %q; use messages per period, such as 100/1h or 20/10m", s)
	}
	return rate, period, nil
}

// RateText formats the rate in the syntax of ParseRate. It returns "" unless the action is Limit.
func (s *Spec) RateText() string {
	switch {
	case s.Action != Limit:
		return ""
	case s.Period%time.Hour == 0:
		return fmt.Sprintf("%d/%dh", s.Rate, s.Period/time.Hour)
	case s.Period%time.Minute == 0:
		return fmt.Sprintf("%d/%dm", s.Rate, s.Period/time.Minute)
	}
	return fmt.Sprintf("%d/%s", s.Rate, s.Period)
}

// ParseLifetime parses a rule's lifetime. It returns DefaultLifetime for an empty string and 0 for "never".
func ParseLifetime(s string) (time.Duration, error) {
	switch s = strings.ToLower(strings.TrimSpace(s)); s {
	case "":
		return DefaultLifetime, nil
	case "never", "ever":
		return 0, nil
	}
	d, err := mail.ParseDuration(s)
	if err != nil || d < time.Second || d > MaxLifetime {
		return 0, mail.InvalidField("for", "invalid duration %q; use a value such as 30m, 4h or 7d (at most 366d), or never for no expiry", s)
	}
	return d, nil
}
