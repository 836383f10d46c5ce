package directory

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// RouteOf returns the effective route for a domain of an account: the domain's route, else the account's, else the
// first fixed address on DefaultPort. d may be nil. The zero Route means that there is nowhere to push.
func RouteOf(a *Account, d *Domain) Route {
	var r Route
	switch {
	case d != nil && d.Route != Route{}:
		r = d.Route
	case a == nil:
		return Route{}
	case a.Route != Route{}:
		r = a.Route
	case len(a.Addresses) > 0:
		r = Route{Host: a.Addresses[0].String()}
	default:
		return Route{}
	}
	if r.Port == 0 {
		r.Port = DefaultPort
	}
	return r
}

// DropFormerRoute clears d's route if d moves to another account and still has the route it had in old,
// because that route leads to the former owner's server. It reports whether it did. old may be nil.
func (d *Domain) DropFormerRoute(old *Domain) bool {
	if old == nil || old.Login == d.Login || d.Route == (Route{}) || d.Route != old.Route {
		return false
	}
	d.Route = Route{}
	return true
}

// ParseRoute parses HOST[:PORT][/TLS]. HOST is a name or an IP address; an IPv6 address needs brackets if a port
// follows. TLS is none, require or verify. The empty string yields the zero Route.
func ParseRoute(s string) (Route, error) {
	if s == "" {
		return Route{}, nil
	}
	var r Route
	rest, tls, found := strings.Cut(s, "/")
	if r.TLS = TLSPolicy(tls); found && r.TLS == "" {
		return Route{}, fmt.Errorf("route %q: a TLS policy must follow the slash: none, require or verify", s)
	}
	r.Host = idn.ToASCII(rest)
	if _, err := netip.ParseAddr(rest); err != nil {
		host, port, found := cutPort(rest)
		if found {
			n, err := strconv.ParseUint(port, 10, 16)
			if err != nil || n == 0 {
				return Route{}, fmt.Errorf("route %q: port %q is not a number from 1 to 65535", s, port)
			}
			r.Port = uint16(n)
		}
		r.Host = idn.ToASCII(host)
	}
	r, err := checkRoute(r)
	if err != nil {
		return Route{}, err
	}
	return r, nil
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

// String formats the route in the syntax of ParseRoute.
func (r Route) String() string {
	if r == (Route{}) {
		return ""
	}
	s := r.Host
	if r.Port != 0 {
		if strings.Contains(s, ":") {
			s = "[" + s + "]"
		}
		s += ":" + strconv.Itoa(int(r.Port))
	}
	if r.TLS != "" {
		s += "/" + string(r.TLS)
	}
	return s
}

// MarshalText implements encoding.TextMarshaler using String.
func (r Route) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler using ParseRoute.
func (r *Route) UnmarshalText(text []byte) error {
	v, err := ParseRoute(string(text))
	if err == nil {
		*r = v
	}
	return err
}

// checkRoute validates a route and returns its canonical form, with an IP address formatted by netip or a host name
// in lower case.
func checkRoute(r Route) (Route, error) {
	if r == (Route{}) {
		return r, nil
	}
	if r.Host == "" {
		return r, fmt.Errorf("the route has a port or a TLS policy but no host; specify the host")
	}
	switch r.TLS {
	case TLSOpportunistic, TLSNone, TLSRequire, TLSVerify:
	default:
		return r, fmt.Errorf("TLS policy %q is unknown; use none, require or verify, or omit it for opportunistic TLS", r.TLS)
	}
	if a, err := netip.ParseAddr(r.Host); err == nil {
		if a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() {
			return r, fmt.Errorf("route address %s is not a valid delivery destination", r.Host)
		}
		r.Host = a.Unmap().String()
		return r, nil
	}
	d, err := mail.ParseDomain(r.Host)
	if err != nil {
		return r, fmt.Errorf("route host %q is neither an IP address nor a host name: %w", r.Host, err)
	}
	// A name whose last label is numeric, such as "192.0.2", is a mistyped IP address.
	if last := string(d[strings.LastIndexByte(string(d), '.')+1:]); strings.Trim(last, "0123456789") == "" {
		return r, fmt.Errorf("route host %q is neither an IP address nor a host name", r.Host)
	}
	r.Host = string(d)
	return r, nil
}
