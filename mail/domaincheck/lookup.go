// Package domaincheck determines from DNS whether a domain can receive mail. One node's resolver may be wrong, so a
// Confirmer asks the other nodes of a cluster before a negative answer bounces or rejects mail.
package domaincheck

import (
	"context"
	"errors"
	"slices"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Status is what a resolver says about a domain. The values are sent between nodes.
type Status string

// Values of Status.
const (
	Unknown  Status = "" // the lookup failed temporarily
	Found    Status = "found"
	NotFound Status = "not_found" // NXDOMAIN
	NoServer Status = "no_server" // the domain has neither MX nor address records, or its MX hosts have no address
	NullMX   Status = "null_mx"   // the domain accepts no mail (RFC 7505)
)

// IsDenial reports whether the status means that the domain cannot receive mail.
func (s Status) IsDenial() bool { return s == NotFound || s == NoServer || s == NullMX }

// Denial is a negative answer from this node's resolver.
type Denial struct {
	Domain mail.Domain `json:"domain"`
	Hosts  []string    `json:"hosts,omitempty"` // the MX hosts that have no address; empty if the domain itself is denied

	OnlyMX bool `json:"only_mx,omitempty"` // the domain has an address, but no MX records
}

// Lookup reports whether a domain names a mail server (RFC 5321 section 5.1). It does not resolve the MX hosts.
func Lookup(ctx context.Context, dns host.DNS, domain mail.Domain) Status {
	status, _ := lookupHosts(ctx, dns, domain)
	return status
}

// lookupHosts is like Lookup, but also returns the MX hosts, in lowercase and without the final dot.
func lookupHosts(ctx context.Context, dns host.DNS, domain mail.Domain) (Status, []string) {
	records, _, err := dns.MX(ctx, string(domain))
	if err != nil && !host.IsNotFound(err) {
		return Unknown, nil
	}
	if len(records) == 0 {
		return lookupAddrs(ctx, dns, string(domain)), nil
	}
	var hosts []string
	for _, r := range records {
		if name := strings.TrimSuffix(r.Host, "."); name != "" {
			hosts = append(hosts, strings.ToLower(name))
		}
	}
	if len(hosts) == 0 {
		return NullMX, nil
	}
	return Found, hosts
}

func lookupAddrs(ctx context.Context, dns host.DNS, name string) Status {
	addrs, _, err := dns.Addrs(ctx, name)
	switch {
	case len(addrs) > 0:
		return Found
	case err != nil && !host.IsNotFound(err):
		return Unknown
	case errors.Is(err, host.ErrNoName):
		return NotFound
	}
	return NoServer
}

// check repeats the lookups behind another node's denial. It returns Found if they contradict it.
func (d Denial) check(ctx context.Context, dns host.DNS) Status {
	status, hosts := lookupHosts(ctx, dns, d.Domain)
	if d.OnlyMX && status == Found && len(hosts) == 0 {
		return NoServer
	}
	if status != Found || len(d.Hosts) == 0 {
		return status
	}
	status = NoServer
	for _, name := range d.Hosts {
		if !slices.Contains(hosts, name) { // the other node's MX records may be wrong
			return Found
		}
		switch lookupAddrs(ctx, dns, name) {
		case Found:
			return Found
		case Unknown:
			status = Unknown
		}
	}
	return status
}
