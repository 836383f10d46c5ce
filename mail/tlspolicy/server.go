package tlspolicy

import (
	"net/netip"
	"slices"
	"strings"
)

// MXHost describes an MX host of a domain, as resolved from DNS.
type MXHost struct {
	Domain string // recipient domain
	Host   string
	Port   uint16

	// Whether a local resolver validated the MX records and the address records with DNSSEC.
	MXSigned, AddrSigned bool
}

// SessionResult is the result of TLS negotiation on one connection.
type SessionResult struct {
	Policy    *HostPolicy
	Server    MXHost
	Remote    netip.AddrPort
	Local     netip.Addr
	Helo      string   // the name in the server's EHLO reply
	Failure   *Failure // nil if TLS succeeded and met the policy
	Cleartext bool     // the session continues without TLS
	NoReport  bool     // omit from TLS reports, because the session itself delivers reports
}

// InDomains reports whether host is one of domains or a subdomain of one.
func InDomains(host string, domains []string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return slices.ContainsFunc(domains, func(d string) bool {
		d = strings.ToLower(d)
		return host == d || strings.HasSuffix(host, "."+d)
	})
}
