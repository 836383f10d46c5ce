package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail/nexthop"
)

// smtpClient translates the settings of a transport's SMTP or LMTP client to route options.
type smtpClient struct {
	postfix.Service
	prefix string // of its parameters
}

func newSMTPClient(t transport) smtpClient { return smtpClient{t.service, t.service.Command + "_"} }

func (c smtpClient) value(name string) string        { return c.Value(c.prefix + name) }
func (c smtpClient) at(name string) postfix.Position { return c.Position(c.prefix + name) }

// hop is a route, and what it lacks of Postfix's settings.
type hop struct {
	nexthop.Route
	gap *gap // nil if the route is exact
}

// String formats the route, and hides a user name that is also the password, as some services' tokens are.
func (h hop) String() string {
	if h.User != "" && h.User == h.Password {
		h.User = "TOKEN"
	}
	return h.Route.String()
}

// gap is a TLS policy or login that a route cannot express.
type gap struct {
	postfix.Position
	group  string // of the problem's name
	reason string
}

// parseNexthop parses "[host]:port" or "domain:port". usesMX is set if Postfix looks up the name's MX records.
func (c smtpClient) parseNexthop(spec string) (route nexthop.Route, usesMX bool, err error) {
	s := strings.Replace(strings.ToLower(spec), "[ipv6:", "[", 1)
	if c.Command == "lmtp" {
		s = strings.TrimPrefix(s, "inet:")
	}
	port, i := c.value("tcp_port"), strings.LastIndexByte(s, ':')
	hasPort := i > strings.LastIndexByte(s, ']')
	if hasPort {
		s, port = s[:i], s[i+1:]
	}
	port = cmp.Or(map[string]string{"lmtp": "24", "smtp": "25", "submission": "587", "smtps": "465", "ssmtp": "465", "submissions": "465"}[port], port)
	if strings.ContainsAny(s+port, "/@") {
		return route, false, errors.New("its next hop is not HOST or HOST:PORT")
	}
	if route, err = nexthop.Parse("[" + strings.Trim(s, "[]") + "]:" + port); err != nil {
		return route, false, fmt.Errorf("its next hop is invalid: %w", err)
	}
	route.LMTP, route.ImplicitTLS = c.Command == "lmtp", c.Bool(c.prefix+"tls_wrappermode")
	if !hasPort && route.Port == route.DefaultPort() {
		route.Port = 0
	}
	_, notIP := netip.ParseAddr(route.Host)
	hasDNS := c.value("dns_support_level") != "disabled" && (c.value("dns_support_level") != "" || !c.Bool("disable_dns_lookups"))
	return route, notIP != nil && !route.LMTP && hasDNS && !strings.HasPrefix(s, "["), nil
}

// tlsPolicy is a security level with its attributes; see smtp_tls_policy_maps in postconf(5).
type tlsPolicy struct {
	postfix.Position
	level      string
	attributes map[string]string // repeated ones are joined with |
	entry      *postfix.Entry    // nil for the default policy
}

func (p tlsPolicy) isMandatory() bool {
	return !slices.Contains([]string{"", "none", "may", "dane"}, p.level)
}

// policyKeys returns the keys under which Postfix looks for the TLS policy of a next hop.
func policyKeys(spec string) []string {
	if spec = postfix.Normalize(strings.TrimPrefix(spec, "inet:")); strings.ContainsAny(spec, "[:") {
		return []string{spec}
	}
	return domainKeys(spec, false)
}

// policy returns the TLS policy for a next hop.
func (c smtpClient) policy(spec string) tlsPolicy {
	p := tlsPolicy{Position: c.at("tls_security_level"), level: strings.ToLower(c.value("tls_security_level")), attributes: map[string]string{}}
	if p.level == "" && c.Bool(c.prefix+"enforce_tls") {
		p.Position, p.level = c.at("enforce_tls"), "verify"
		if strings.EqualFold(c.value("tls_enforce_peername"), "no") {
			p.level = "encrypt"
		}
	}
	if e := lookupFirst(c.Maps(c.prefix+"tls_policy_maps"), policyKeys(spec)); e != nil {
		words := append(postfix.SplitList(e.Value), "")
		p.Position, p.level, p.entry = e.Position, strings.ToLower(words[0]), e
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(strings.Trim(word, "{}"), "=")
			name = strings.ToLower(strings.TrimSpace(name))
			p.attributes[name] = strings.TrimPrefix(p.attributes[name]+"|"+strings.TrimSpace(value), "|")
		}
	}
	return p
}

// newHop adds the TLS policy and login of a next hop to the route for one of its servers. name is the host or domain
// in spec.
func (c smtpClient) newHop(route nexthop.Route, spec, name string) hop {
	h, p := hop{Route: route}, c.policy(spec)
	if reason := c.setTLS(&h.Route, p, name); reason != "" {
		h.gap = &gap{p.Position, "tls", reason}
	}
	key := policyKeys(spec)[0]
	if policies := c.Maps(c.prefix + "tls_policy_maps"); mayOverride(policies, key) {
		h.gap = &gap{c.at("tls_policy_maps"), "tls", "a table of TLS policies cannot be read"}
	} else if len(policies) == 0 && c.value("tls_per_site") != "" {
		h.gap = &gap{c.at("tls_per_site"), "tls", c.prefix + "tls_per_site is not translated"}
	}
	if reason := c.setLogin(&h.Route, key); reason != "" && h.gap == nil {
		h.gap = &gap{c.at("sasl_password_maps"), "login", reason}
	}
	return h
}

// mayOverride reports whether the search for a key reaches an unreadable table.
func mayOverride(m postfix.Maps, key string) bool {
	for _, t := range m {
		if t.Unreadable || (postfix.Maps{t}).Lookup(key) != nil {
			return t.Unreadable
		}
	}
	return false
}

// systemTrustStore matches the usual locations of the system's CA certificates, and the empty string.
var systemTrustStore = regexp.MustCompile(`^(\.|/etc/(ssl|pki/tls)/certs|.*/(ca-certificates\.crt|ca-bundle(\.trust)?\.(crt|pem)|tls-ca-bundle\.pem|ca-root-nss\.crt)|/etc/ssl/cert\.pem)$`)

// excludesTLS12 matches a list of protocols that leaves only TLS 1.3.
var excludesTLS12 = regexp.MustCompile(`(?i)!TLSv1\.2|>=\s*(TLSv1\.3|0?304)|^TLSv1\.3$`)

// setTLS sets the options that come closest to a policy, and returns how they fall short, if they do.
func (c smtpClient) setTLS(route *nexthop.Route, p tlsPolicy, name string) (reason string) {
	if !p.isMandatory() {
		if p.level == "none" && !route.ImplicitTLS {
			route.TLS = nexthop.TLSNone
		}
		return ""
	}
	if !route.ImplicitTLS {
		route.TLS = nexthop.TLSRequire
	}
	switch p.level {
	case "encrypt":
	case "verify", "secure":
		route.TLS, reason = nexthop.TLSVerify, c.checkVerification(p, route.Host, name)
	case "fingerprint":
		pinned, err := *route, errors.New("it has no fingerprints")
		for _, pin := range postfix.SplitList(strings.ReplaceAll(cmp.Or(p.attributes["match"], c.value("tls_fingerprint_cert_match")), "|", " ")) {
			pinned.Pins = strings.TrimSpace(pinned.Pins + " " + strings.ReplaceAll(strings.ToLower(pin), ":", ""))
			_, err = pinned.Canonical()
		}
		if err != nil || !strings.EqualFold(c.value("tls_fingerprint_digest"), "sha256") {
			return fmt.Sprintf("a route takes one to %d fingerprints, and only SHA-256 ones", nexthop.MaxPins)
		}
		route.Pins, route.TLS = pinned.Pins, nexthop.TLSDefault
	default:
		return fmt.Sprintf("routes have no security level %q", p.level)
	}
	switch {
	case excludesTLS12.MatchString(cmp.Or(p.attributes["protocols"], c.value("tls_mandatory_protocols"))):
		return "a route cannot be limited to TLS 1.3"
	case c.hasOwnCertificate():
		return "its client certificate is not translated (see delivery.client_certificates)"
	}
	return reason
}

// hasOwnCertificate reports whether the transport has a client certificate other than that of Postfix's listeners.
// Many configurations repeat that one although no server asks for it.
func (c smtpClient) hasOwnCertificate() bool {
	return slices.ContainsFunc([]string{"tls_cert_file", "tls_chain_files", "tls_eccert_file"}, func(name string) bool {
		return c.value(name) != "" && (c.value(name) != c.Value("smtpd_"+name) || slices.Contains(c.Names(), c.prefix+name))
	})
}

// checkVerification returns why checking the certificate for host against the system's CAs differs from a policy, or "".
func (c smtpClient) checkVerification(p tlsPolicy, host, name string) string {
	if !systemTrustStore.MatchString(path.Clean(c.value("tls_CAfile"))) || !systemTrustStore.MatchString(path.Clean(c.value("tls_CApath"))) ||
		cmp.Or(p.attributes["tafile"], c.value("tls_trust_anchor_file")) != "" {
		return "a route trusts the system's CAs, not chosen ones (see /pin=)"
	}
	patterns := cmp.Or(p.attributes["match"], c.value("tls_"+p.level+"_cert_match"), map[string]string{"verify": "hostname", "secure": "nexthop dot-nexthop"}[p.level])
	for _, pattern := range postfix.SplitList(strings.NewReplacer(":", " ", "|", " ").Replace(strings.ToLower(patterns))) {
		pattern = cmp.Or(map[string]string{"hostname": host, "nexthop": name, "dot-nexthop": "." + name}[pattern], pattern)
		if pattern == host || pattern[0] == '.' && strings.HasSuffix(host, pattern) {
			return ""
		}
	}
	return "the certificate must have another name than " + host
}

// setLogin adds the credentials for a server to its route. It returns why they are unknown, if they are.
func (c smtpClient) setLogin(route *nexthop.Route, key string) (reason string) {
	if !c.Bool(c.prefix + "sasl_auth_enable") {
		return ""
	}
	passwords := c.Maps(c.prefix + "sasl_password_maps")
	if mayOverride(passwords, route.Host) && mayOverride(passwords, key) {
		return "a table of passwords cannot be read"
	}
	e := lookupFirst(passwords, []string{route.Host, key})
	if e == nil {
		return ""
	}
	login := *route
	login.User, login.Password, _ = strings.Cut(e.Value, cmp.Or(c.value("sasl_password_result_delimiter"), ":"))
	if route.Policy() == nexthop.TLSOpportunistic || route.Policy() == nexthop.TLSRequire && route.Pins == "" { // a login would imply /verify
		login.TLS = route.Policy()
	}
	mechanisms := postfix.SplitList(strings.ToLower(cmp.Or(c.value("sasl_mechanism_filter"), "plain")))
	if !requiresTLS(*route) && (strings.Contains(c.value("sasl_security_options"), "noplaintext") || !slices.Contains(mechanisms, "plain") && !slices.Contains(mechanisms, "login")) {
		login.TLS = nexthop.TLSRequire // bsmtpd has only plaintext mechanisms
	}
	if _, err := login.Canonical(); err != nil || login.User == "" || login.Password == "" {
		return fmt.Sprintf("the entry at %s is not USERNAME:PASSWORD", e.Position)
	}
	*route = login
	return ""
}

// isWeaker reports whether a route accepts connections that other refuses.
func isWeaker(route, other nexthop.Route) bool {
	return requiresTLS(other) && !requiresTLS(route) || other.AuthenticatesServer() && !route.AuthenticatesServer()
}

func requiresTLS(route nexthop.Route) bool {
	return route.Policy() == nexthop.TLSRequire || route.Policy() == nexthop.TLSVerify
}
