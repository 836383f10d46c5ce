package nexthop

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"bsmtpd/mail/idn"
)

// Syntax summarizes the syntax of a route, for help texts.
const Syntax = "[smtps://|lmtp://|lmtps://][USER@]HOST[:PORT][/OPTION]..."

const optionList = "none, opportunistic, require, verify, messages=N, connections=N, pin=SHA256, cert=NAME or session"

// Parse parses a route; see Syntax. HOST is a name or an IP address; an IPv6 address needs brackets if a port
// follows. USER may be percent-encoded. The empty string yields the zero Route. An error never contains the part
// before an @, which may be a password.
func Parse(s string) (Route, error) { return parseCanonical(s, isDestination) }

// ParseSmarthost is like Parse, with the rules of Route.CanonicalSmarthost.
func ParseSmarthost(s string) (Route, error) { return parseCanonical(s, isSmarthost) }

func parseCanonical(s string, allowed func(netip.Addr) bool) (Route, error) {
	if s == "" {
		return Route{}, nil
	}
	r, err := parse(s)
	if err != nil {
		return Route{}, fmt.Errorf("route %q: %w", Redact(s), err)
	}
	return r.canonical(allowed)
}

// Redact returns the text of a route without its user name and password, for messages about invalid input.
func Redact(s string) string {
	if i := strings.LastIndexByte(s, '@'); i >= 0 {
		return "..." + s[i:]
	}
	return s
}

func parse(s string) (r Route, err error) {
	if scheme, rest, found := strings.Cut(s, "://"); found {
		switch scheme = strings.ToLower(scheme); scheme {
		case "smtp", "smtps", "lmtp", "lmtps":
			r.LMTP, r.ImplicitTLS, s = scheme[0] == 'l', strings.HasSuffix(scheme, "s"), rest
		default:
			return r, errors.New("the scheme is unknown; use smtp, smtps, lmtp or lmtps")
		}
	}
	if transport, rest, _ := strings.Cut(s, ":"); (transport == "smtp" || transport == "lmtp") && !strings.Contains(s, "@") && rest != "" && (rest[0] < '0' || rest[0] > '9') {
		return r, errors.New("this is a Postfix transport; write HOST:PORT or lmtp://HOST:PORT, as Unix sockets are not supported")
	}
	if i := strings.LastIndexByte(s, '@'); i >= 0 {
		if strings.Contains(s[:i], ":") {
			return r, errors.New("a route cannot contain a password; write USER@HOST and set the password separately")
		}
		if r.User, err = url.PathUnescape(s[:i]); err != nil || r.User == "" {
			return r, errors.New("the user name is empty or has a % that is not written as %25")
		}
		s = s[i+1:]
	}
	parts := strings.Split(s, "/")
	if r.Host, r.Port, err = parseHostPort(parts[0]); err != nil {
		return r, err
	}
	for _, option := range parts[1:] {
		if err := r.setOption(option); err != nil {
			return r, err
		}
	}
	return r, nil
}

func parseHostPort(s string) (host string, port uint16, err error) {
	if _, err := netip.ParseAddr(s); err == nil {
		return s, 0, nil
	}
	host, text, found := cutPort(s)
	if found {
		n, err := strconv.ParseUint(text, 10, 16)
		if err != nil || n == 0 {
			return "", 0, fmt.Errorf("port %q is not a number from 1 to 65535", text)
		}
		port = uint16(n)
	}
	return idn.ToASCII(host), port, nil
}

// cutPort splits "host:port" or "[addr]:port" or "[addr]".
func cutPort(s string) (host, port string, found bool) {
	if inner, ok := strings.CutPrefix(s, "["); ok {
		host, rest, closed := strings.Cut(inner, "]")
		if !closed || rest != "" && rest[0] != ':' {
			return s, "", false
		}
		port, found = strings.CutPrefix(rest, ":")
		return host, port, found
	}
	i := strings.LastIndexByte(s, ':')
	if i < 0 {
		return s, "", false
	}
	return s[:i], s[i+1:], true
}

func (r *Route) setOption(option string) error {
	switch name, value, hasValue := strings.Cut(option, "="); {
	case option == "":
		return errors.New("a TLS policy or another option must follow the slash: " + optionList)
	case option == "session":
		r.Session = true
	case name == "pin" && value != "":
		// OpenSSL and browsers show a fingerprint in upper case with colons.
		r.Pins = strings.TrimSpace(r.Pins + " " + strings.NewReplacer("sha256", "", ":", "", " ", "").Replace(strings.ToLower(value)))
	case name == "cert" && value != "" && r.ClientCert == "":
		r.ClientCert = value
	case name == "messages" && r.MaxMessages == 0:
		n, err := strconv.ParseUint(value, 10, 16)
		if err != nil || n == 0 {
			return fmt.Errorf("option %q needs a number of messages per connection from 1 to 65535, as in messages=10", option)
		}
		r.MaxMessages = uint16(n)
	case name == "connections" && r.MaxConnections == 0:
		n, err := strconv.ParseUint(value, 10, 8)
		if err != nil || n == 0 || n > MaxConnectionLimit {
			return fmt.Errorf("option %q needs a number of simultaneous connections from 1 to %d, as in connections=2", option, MaxConnectionLimit)
		}
		r.MaxConnections = uint8(n)
	case hasValue || name == "pin" || name == "cert":
		return fmt.Errorf("option %q is unknown, repeated or lacks its value; use %s", option, optionList)
	case r.TLS != TLSDefault:
		return fmt.Errorf("%q follows the TLS policy %q; a route has only one", option, r.TLS)
	default:
		r.TLS = TLSPolicy(option)
	}
	return nil
}

// String formats the route in the syntax of Parse. It omits the password.
func (r Route) String() string {
	s := r.Host
	if r.Port != 0 {
		if strings.Contains(s, ":") {
			s = "[" + s + "]"
		}
		s += ":" + strconv.Itoa(int(r.Port))
	}
	if r.User != "" { // the escapes keep a route free of the separators in CSV cells, and of shell syntax
		s = strings.NewReplacer("+", "%20", "%40", "@").Replace(url.QueryEscape(r.User)) + "@" + s
	}
	switch {
	case r.LMTP && r.ImplicitTLS:
		s = "lmtps://" + s
	case r.LMTP:
		s = "lmtp://" + s
	case r.ImplicitTLS:
		s = "smtps://" + s
	}
	if r.Session {
		s += "/session"
	}
	if r.TLS != TLSDefault {
		s += "/" + string(r.TLS)
	}
	for _, pin := range r.PinList() {
		s += "/pin=" + pin
	}
	if r.ClientCert != "" {
		s += "/cert=" + r.ClientCert
	}
	if r.MaxMessages != 0 {
		s += "/messages=" + strconv.Itoa(int(r.MaxMessages))
	}
	if r.MaxConnections != 0 {
		s += "/connections=" + strconv.Itoa(int(r.MaxConnections))
	}
	return s
}

// GoString implements fmt.GoStringer, so that no formatting verb shows the password.
func (r Route) GoString() string { return "nexthop.Route(" + strconv.Quote(r.String()) + ")" }

// MarshalText implements encoding.TextMarshaler using String.
func (r Route) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler using Parse.
func (r *Route) UnmarshalText(text []byte) error {
	v, err := Parse(string(text))
	if err == nil {
		*r = v
	}
	return err
}
