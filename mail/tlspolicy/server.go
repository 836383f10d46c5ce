package tlspolicy

import (
	"net/netip"
	"slices"
	"strings"
)

// Server is one server of a domain, as DNS tells it.
type Server struct {
	Domain string // the recipient's
	Host   string
	Port   uint16

	// What a resolver on this machine has checked the signatures of: that the domain has this server,
	// and where it is.
	MXSigned, AddrSigned bool
}

// SessionResult is how a connection to a server began.
type SessionResult struct {
	Policy    *HostPolicy
	Server    Server
	Remote    netip.AddrPort
	Local     netip.Addr
	Helo      string   // by which name
	Failure   *Failure // nil: TLS is as it should be
	Cleartext bool     // mail goes there without TLS
	NoReport  bool     // nobody is told: the connection is for reports
}

// InDomains reports whether a host is one of some domains', or below them.
func InDomains(host string, domains []string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return slices.ContainsFunc(domains, func(d string) bool {
		d = strings.ToLower(d)
		return host == d || strings.HasSuffix(host, "."+d)
	})
}
