package nexthop

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail"
)

// Limits of a route.
const (
	MaxPins          = 4
	MaxUserBytes     = 255  // RFC 4616 section 2
	MaxPasswordBytes = 2048 // API keys that serve as passwords are longer than the 255 bytes of RFC 4616
	MaxCertNameBytes = 64

	MaxConnectionLimit = 50 // the highest Route.MaxConnections
)

const pinDigits = 64

// Canonical validates a route and returns its canonical form, with an IP address formatted by netip or a host name
// in lower case.
func (r Route) Canonical() (Route, error) { return r.canonical(isDestination) }

// CanonicalSmarthost is like Canonical, but also allows addresses whose meaning depends on the node: the unspecified
// address, which reaches the local host, and an address with a zone.
func (r Route) CanonicalSmarthost() (Route, error) { return r.canonical(isSmarthost) }

func isSmarthost(a netip.Addr) bool { return !a.IsMulticast() }

func isDestination(a netip.Addr) bool { return isSmarthost(a) && a.Zone() == "" && !a.IsUnspecified() }

func (r Route) canonical(allowed func(netip.Addr) bool) (Route, error) {
	if r == (Route{}) {
		return r, nil
	}
	if r.Host == "" {
		return Route{}, errors.New("the route has a port, a login or an option but no host; specify the host")
	}
	if r.MaxConnections > MaxConnectionLimit {
		return Route{}, fmt.Errorf("the route allows %d connections; at most %d", r.MaxConnections, MaxConnectionLimit)
	}
	err := r.checkTLS()
	if err == nil {
		err = r.checkLogin()
	}
	if err == nil {
		r.Host, err = canonicalHost(r.Host, allowed)
	}
	if err != nil {
		return Route{}, err
	}
	if r.TLS == TLSOpportunistic && r.User == "" { // the default
		r.TLS = TLSDefault
	}
	return r, nil
}

func (r Route) checkTLS() error {
	switch r.TLS {
	case TLSDefault, TLSRequire, TLSVerify:
	case TLSNone, TLSOpportunistic:
		if r.needsTLS() {
			return fmt.Errorf("TLS policy %q contradicts implicit TLS, a pin or a client certificate; omit it", r.TLS)
		}
	default:
		return fmt.Errorf("TLS policy or option %q is unknown; use %s", r.TLS, optionList)
	}
	pins := r.PinList()
	if len(pins) > MaxPins {
		return fmt.Errorf("the route has %d pins; at most %d", len(pins), MaxPins)
	}
	for _, pin := range pins {
		if len(pin) != pinDigits || strings.Trim(pin, "0123456789abcdef") != "" {
			return fmt.Errorf("pin %q is not a SHA-256 fingerprint of %d hexadecimal digits; a route test with --dry-run shows what to pin", pin, pinDigits)
		}
	}
	if err := CheckCertName(r.ClientCert); err != nil {
		return err
	}
	if r.Session && !r.AuthenticatesServer() {
		return errors.New("a route to the session address needs /pin=SHA256 or /verify, because addresses are reassigned; test it with /verify and --dry-run to see what to pin")
	}
	return nil
}

// CheckCertName returns an error if a route cannot name a client certificate so. The empty name is allowed.
func CheckCertName(name string) error {
	if len(name) > MaxCertNameBytes || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") != "" {
		return fmt.Errorf("client certificate name %q is invalid; use up to %d lowercase letters, digits, dots, hyphens and underscores", name, MaxCertNameBytes)
	}
	return nil
}

func (r Route) checkLogin() error {
	isText := func(s string, limit int) bool {
		return len(s) <= limit && utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
	}
	switch {
	case !isText(r.User, MaxUserBytes):
		return fmt.Errorf("the route's user name must be UTF-8 text of at most %d bytes without control characters", MaxUserBytes)
	case !isText(r.Password, MaxPasswordBytes):
		return fmt.Errorf("the route's password must be UTF-8 text of at most %d bytes without control characters", MaxPasswordBytes)
	case r.Password != "" && r.User == "":
		return errors.New("the route has a password but no user name; write it as USER@HOST")
	}
	return nil
}

func canonicalHost(host string, allowed func(netip.Addr) bool) (string, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		if !allowed(a) {
			return "", fmt.Errorf("route address %s is not a valid delivery destination", host)
		}
		return a.Unmap().String(), nil
	}
	d, err := mail.ParseDomain(host)
	if err != nil {
		return "", fmt.Errorf("route host %q is neither an IP address nor a host name: %w", host, err)
	}
	// A name whose last label is numeric, such as "192.0.2", is a mistyped IP address.
	if last := string(d[strings.LastIndexByte(string(d), '.')+1:]); strings.Trim(last, "0123456789") == "" {
		return "", fmt.Errorf("route host %q is neither an IP address nor a host name", host)
	}
	return string(d), nil
}
