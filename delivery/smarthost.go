package delivery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// SmarthostRule is an entry of Config.SmarthostRules.
type SmarthostRule struct {
	Route        string   `key:"route" default:"" doc:"The smarthost, in the syntax of delivery.smarthost, or direct for delivery to the MX hosts. Append /messages=N to either to limit the messages per connection."`
	Password     string   `key:"password" default:"" secret:"yes" doc:"Password for the user in route."`
	PasswordFile string   `key:"password_file" path:"read" default:"" doc:"File that contains the password, as an alternative to password."`
	Domains      []string `key:"domains" default:"" doc:"Recipient domains, with their subdomains."`
	MX           []string `key:"mx" default:"" doc:"Names of the recipient domain's most preferred MX hosts, with their subdomains."`
	Senders      []string `key:"senders" default:"" doc:"Envelope senders after any rewriting (SRS): addresses, domains with their subdomains, or <> for bounces."`
	Accounts     []string `key:"accounts" default:"" doc:"Accounts that submitted or forwarded the message."`
}

// directRoute is the route of a rule that uses no smarthost.
const directRoute = "direct"

// maxSmarthostRules limits the rules, which are searched in order for each outbound queue.
const maxSmarthostRules = 1000

// RelaysAll reports whether all outbound mail is sent through smarthosts.
func (c *Config) RelaysAll() bool {
	return c.Smarthost != "" && !slices.ContainsFunc(c.SmarthostRules, SmarthostRule.isDirect)
}

// isDirect reports whether the rule's route is directRoute, with or without a limit on messages or connections.
func (e SmarthostRule) isDirect() bool {
	name, _, _ := strings.Cut(e.Route, "/")
	if strings.Contains(e.Route, "/messages") || strings.Contains(e.Route, "/connections") {
		return strings.EqualFold(name, directRoute)
	}
	return strings.EqualFold(e.Route, directRoute)
}

var errConnectionsOption = errors.New("the option connections=N is only for routes to customers; remove it, and see delivery.connections_per_destination")

// parseDirect returns the messages per connection of a direct route, or 0 if it has no limit.
func parseDirect(text string) (maxMessages int, err error) {
	if strings.Contains(text, "/connections") {
		return 0, errConnectionsOption
	}
	if strings.Count(text, "/") > 1 {
		return 0, errors.New("direct delivery has only the option messages=N; remove the others")
	}
	r, err := nexthop.Parse(text)
	return int(r.MaxMessages), err
}

// smarthosts returns the configured rules, followed by one for Config.Smarthost if that is set.
func (c *Config) smarthosts() (rules session.SmarthostRules, err error) {
	var errs []error
	if len(c.SmarthostRules) > maxSmarthostRules {
		errs = append(errs, fmt.Errorf("smarthost_rules: %d rules are too many; use at most %d", len(c.SmarthostRules), maxSmarthostRules))
	}
	for i, entry := range c.SmarthostRules {
		rule, err := entry.parse(fmt.Sprintf("smarthost_rules[%d]", i), c.OutboundPort)
		rules, errs = append(rules, rule), append(errs, err)
	}
	route, err := c.DefaultSmarthost()
	if c.Smarthost != "" {
		rules = append(rules, session.SmarthostRule{Key: "smarthost", Route: route, Err: err})
	}
	for _, r := range rules {
		name := r.Route.ClientCert
		if name != "" && name != ServerCertName && !slices.ContainsFunc(c.ClientCerts, func(cert ClientCertConfig) bool { return cert.Name == name }) {
			errs = append(errs, fmt.Errorf("%s: client certificate %q is unknown; add it to client_certificates, or use cert=%s", r.Key, name, ServerCertName))
		}
	}
	return rules, errors.Join(append(errs, err)...)
}

// DefaultSmarthost combines Smarthost with the settings for its login and TLS policy.
func (c *Config) DefaultSmarthost() (r nexthop.Route, err error) {
	if r, err = parseSmarthost(c.Smarthost, c.OutboundPort); err != nil {
		return r, fmt.Errorf("smarthost: %w", err)
	}
	policy := nexthop.TLSPolicy(c.SmarthostTLS)
	switch {
	case !slices.Contains([]string{"", "verify", "require", "opportunistic", "none"}, c.SmarthostTLS):
		return r, fmt.Errorf("smarthost_tls: %q is unknown; use verify, require, opportunistic or none", c.SmarthostTLS)
	case policy != "" && r.TLS != "" && policy != r.TLS:
		return r, fmt.Errorf("smarthost_tls: smarthost already has the TLS policy %s; remove one", r.TLS)
	case policy == nexthop.TLSNone && r.ImplicitTLS:
		return r, fmt.Errorf("smarthost_tls: none is not possible on port %d, which uses implicit TLS", r.Port)
	case policy == nexthop.TLSOpportunistic && r.ImplicitTLS:
		policy = nexthop.TLSRequire
	}
	switch {
	case c.SmarthostUser != "" && c.Smarthost == "":
		return r, errors.New("smarthost_user: there is no smarthost to log in to; set smarthost too")
	case c.SmarthostUser != "" && r.User != "" && c.SmarthostUser != r.User:
		return r, errors.New("smarthost_user: smarthost already has another user name; remove one")
	case c.SmarthostUser == "" && r.User == "" && c.SmarthostPassword != "":
		return r, errors.New("smarthost_user: a password is set without a user name")
	case c.Smarthost == "":
		return r, nil
	}
	r.User, r.TLS = cmp.Or(r.User, c.SmarthostUser), cmp.Or(r.TLS, policy)
	return withPassword(r, c.SmarthostPassword, "smarthost", "smarthost_password")
}

// parseSmarthost parses the route of a smarthost. Without a scheme, port 465 means implicit TLS.
func parseSmarthost(text string, defaultPort int) (nexthop.Route, error) {
	r, err := nexthop.ParseSmarthost(text)
	switch {
	case err != nil || text == "":
		return r, err
	case r.LMTP:
		return r, errors.New("a smarthost cannot use LMTP, which is for final delivery; use smtp:// or smtps://")
	case r.Session:
		return r, errors.New("the option session is only for routes to customers; remove it")
	case r.MaxConnections != 0:
		return r, errConnectionsOption
	case r.Port == 0 && !r.ImplicitTLS:
		r.Port = uint16(defaultPort)
	}
	r.ImplicitTLS = r.ImplicitTLS || r.Port == nexthop.PortImplicitTLS && !strings.Contains(text, "://")
	if strings.Contains(text+"/", "/opportunistic/") { // Parse drops it without a user, who may be set separately
		r.TLS = nexthop.TLSOpportunistic
	}
	return r.WithPort(), nil
}

// withPassword adds a password to r and validates the result. An error starts with routeKey or passwordKey.
func withPassword(r nexthop.Route, password, routeKey, passwordKey string) (nexthop.Route, error) {
	name := passwordKey[strings.LastIndexByte(passwordKey, '.')+1:]
	switch {
	case r.User != "" && password == "":
		return r, fmt.Errorf("%s: the user name needs a password; set %s or %[2]s_file", passwordKey, name)
	case strings.ContainsFunc(r.User+password, unicode.IsControl):
		return r, fmt.Errorf("%s: the user name and password must each be one line without control characters", passwordKey)
	}
	r.Password = password
	canonical, err := r.CanonicalSmarthost()
	if err != nil {
		return r, fmt.Errorf("%s: %w", routeKey, err)
	}
	return canonical, nil
}

// parse validates the entry whose setting is key. An invalid rule has the error as its next hop.
func (e *SmarthostRule) parse(key string, defaultPort int) (session.SmarthostRule, error) {
	rule := session.SmarthostRule{Key: key}
	var errs []error
	rule.Domains = parseList(key+".domains", e.Domains, parseDomainPattern, &errs)
	rule.MX = parseList(key+".mx", e.MX, parseDomainPattern, &errs)
	rule.Senders = parseList(key+".senders", e.Senders, parseSenderPattern, &errs)
	rule.Accounts = parseList(key+".accounts", e.Accounts, mail.ParseLogin, &errs)
	if rule.MatchesAllDomains() && rule.MatchesAllSenders() {
		errs = append(errs, fmt.Errorf("%s: the rule has no domains, mx, senders or accounts; for all other mail, set delivery.smarthost", key))
	}
	var err error
	switch {
	case e.Route == "":
		err = fmt.Errorf("%s.route: is missing; specify a smarthost, or %s", key, directRoute)
	case e.isDirect() && e.Password != "":
		err = fmt.Errorf("%s.password: direct delivery uses no password; remove it", key)
	case e.isDirect():
		if rule.MaxMessages, err = parseDirect(e.Route); err != nil {
			err = fmt.Errorf("%s.route: %w", key, err)
		}
	default:
		if rule.Route, err = parseSmarthost(e.Route, defaultPort); err != nil {
			err = fmt.Errorf("%s.route: %w", key, err)
		} else {
			rule.Route, err = withPassword(rule.Route, e.Password, key+".route", key+".password")
		}
	}
	rule.Err = errors.Join(append(errs, err)...)
	return rule, rule.Err
}

// parseList parses the items of the setting key, and appends their errors to errs.
func parseList[T any](key string, items []string, parse func(string) (T, error), errs *[]error) (out []T) {
	for _, item := range items {
		v, err := parse(item)
		if err != nil {
			*errs = append(*errs, fmt.Errorf("%s: %w", key, err))
		}
		out = append(out, v)
	}
	return out
}

// parseDomainPattern parses a domain that includes its subdomains. It ignores the prefixes that other mail servers
// use for that.
func parseDomainPattern(s string) (mail.Domain, error) {
	for _, prefix := range []string{"*.", ".", "*@", "@"} {
		s = strings.TrimPrefix(s, prefix)
	}
	return mail.ParseDomain(idn.ToASCII(strings.TrimSuffix(s, ".")))
}

// parseSenderPattern parses an entry of session.SmarthostRule.Senders.
func parseSenderPattern(s string) (string, error) {
	if s == session.NullSender {
		return s, nil
	}
	if at := strings.LastIndexByte(s, '@'); at > 0 && s[:at] != "*" {
		a, err := mail.ParseAddress(s[:at+1] + idn.ToASCII(s[at+1:]))
		return string(a), err
	}
	d, err := parseDomainPattern(s)
	return string(d), err
}
