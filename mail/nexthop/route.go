// Package nexthop defines a [Route], the configured next hop of a message, and its syntax. Push routes, fallback
// routes and smarthosts are all routes.
package nexthop

import (
	"cmp"
	"slices"
	"strings"
)

// TLSPolicy controls the use of TLS on a connection.
type TLSPolicy string

// The TLS policies. The zero value selects the default; see Route.Policy.
const (
	TLSDefault       TLSPolicy = ""
	TLSOpportunistic TLSPolicy = "opportunistic" // STARTTLS when offered, any certificate
	TLSNone          TLSPolicy = "none"          // never STARTTLS
	TLSRequire       TLSPolicy = "require"       // TLS or defer, any certificate
	TLSVerify        TLSPolicy = "verify"        // TLS with a valid certificate for the host, or defer
)

// The ports of routes that do not specify one.
const (
	PortSMTP        = 25
	PortImplicitTLS = 465 // RFC 8314 section 3.3
	PortLMTP        = 24
)

// Route is a server to which mail is sent, and the options for connecting to it. The zero Route means that none is
// set. The CBOR keys are stored and must not change.
type Route struct {
	Host string    `cbor:"1,keyasint,omitempty"` // host name, or IP address without brackets
	Port uint16    `cbor:"2,keyasint,omitempty"` // 0 means DefaultPort
	TLS  TLSPolicy `cbor:"3,keyasint,omitempty"`

	ImplicitTLS bool   `cbor:"4,keyasint,omitempty"` // start TLS before the banner
	LMTP        bool   `cbor:"5,keyasint,omitempty"` // RFC 2033
	User        string `cbor:"6,keyasint,omitempty"` // user name for SMTP AUTH; empty for no login
	Password    string `cbor:"7,keyasint,omitempty"` // not part of the syntax, so String and MarshalText omit it
	Pins        string `cbor:"8,keyasint,omitempty"` // see PinList; a string, so that routes are comparable
	ClientCert  string `cbor:"9,keyasint,omitempty"` // name of a client certificate in the configuration

	// Session selects the address of the customer's current session instead of the addresses of Host, which is then
	// only the name in the server's certificate.
	Session bool `cbor:"10,keyasint,omitempty"`

	MaxMessages    uint16 `cbor:"11,keyasint,omitempty"` // messages per connection; 0 means no limit
	MaxConnections uint8  `cbor:"12,keyasint,omitempty"` // simultaneous connections; 0 means that only the configured limit applies

	// FormerHosts lists, separated by spaces, the fixed addresses that were Host when the route's account gave them up.
	// Like Password, it is not part of the syntax.
	FormerHosts string `cbor:"13,keyasint,omitempty"`
}

// HadHost reports whether host is one of FormerHosts.
func (r Route) HadHost(host string) bool { return slices.Contains(strings.Fields(r.FormerHosts), host) }

// IsStale reports whether the route still leads to a fixed address that its account has given up. It must not be used.
func (r Route) IsStale() bool { return r.HadHost(r.Host) }

// DefaultPort returns the port that applies if r.Port is 0.
func (r Route) DefaultPort() uint16 {
	switch {
	case r.LMTP:
		return PortLMTP
	case r.ImplicitTLS:
		return PortImplicitTLS
	}
	return PortSMTP
}

// WithPort returns r with its port filled in. The zero Route stays zero.
func (r Route) WithPort() Route {
	if r.Host != "" {
		r.Port = cmp.Or(r.Port, r.DefaultPort())
	}
	return r
}

// PinList returns the pinned SHA-256 fingerprints in lowercase hexadecimal. The server's certificate or its public
// key must match one of them.
func (r Route) PinList() []string { return strings.Fields(r.Pins) }

// Policy returns the effective TLS policy, which is never TLSDefault. By default TLS is opportunistic, but a pin,
// a client certificate and implicit TLS require it, and a login also needs a pinned or valid certificate.
func (r Route) Policy() TLSPolicy {
	switch {
	case r.TLS == TLSDefault && r.User != "" && r.Pins == "":
		return TLSVerify
	case r.TLS != TLSVerify && r.needsTLS():
		return TLSRequire
	}
	return cmp.Or(r.TLS, TLSOpportunistic)
}

func (r Route) needsTLS() bool { return r.ImplicitTLS || r.Pins != "" || r.ClientCert != "" }

// AuthenticatesServer reports whether the server must present a pinned or verified certificate.
func (r Route) AuthenticatesServer() bool { return r.Pins != "" || r.Policy() == TLSVerify }

// IsExtended reports whether r uses more than HOST[:PORT][/none|require|verify].
func (r Route) IsExtended() bool {
	return r != Route{Host: r.Host, Port: r.Port, TLS: r.TLS} || r.TLS == TLSOpportunistic
}

// WithoutPassword returns r as it is after formatting and parsing.
func (r Route) WithoutPassword() Route {
	r.Password = ""
	r.FormerHosts = ""
	return r
}

// KeepPassword returns r with the password of old, if r has none and logs in to the same host as the same user.
func (r Route) KeepPassword(old Route) Route {
	if r.Password == "" && r.Host == old.Host && r.Session == old.Session && r.User == old.User {
		r.Password = old.Password
	}
	return r
}
