package filter

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/filter/sender"
	"bsmtpd/host"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
)

// Limits on the DNS lookups about a sender.
const (
	senderDNSTimeout = 3 * time.Second // for the queries about one client or domain
	maxReverseNames  = 3               // PTR names that are confirmed
	maxCachedLookups = 10_000          // per cache generation
	lookupTTL        = 5 * time.Minute
	failedLookupTTL  = 30 * time.Second // so that an unresponsive name server does not delay every message
)

// senderDNS looks up clients' names and senders' domains, and caches the results.
type senderDNS struct {
	dns     host.DNS
	clients *lru.Cache[netip.Addr, sender.Reverse]
	domains *lru.Cache[mail.Domain, sender.DomainStatus]
}

func newSenderDNS(dns host.DNS) *senderDNS {
	return &senderDNS{dns, lru.New[netip.Addr, sender.Reverse](maxCachedLookups), lru.New[mail.Domain, sender.DomainStatus](maxCachedLookups)}
}

// cachedLookup returns the cached result for key, or else that of lookup, whose zero value means that it failed.
func cachedLookup[K, V comparable](ctx context.Context, c *lru.Cache[K, V], key K, lookup func(context.Context, K) V) V {
	if v, ok := c.Get(key); ok {
		return v
	}
	ctx, cancel := context.WithTimeout(ctx, senderDNSTimeout)
	defer cancel()
	var failed V
	v, ttl := lookup(ctx, key), lookupTTL
	if v == failed {
		ttl = failedLookupTTL
	}
	c.PutFor(key, v, ttl)
	return v
}

// reverse returns the forward-confirmed reverse DNS name of a client.
func (d *senderDNS) reverse(ctx context.Context, client netip.Addr) sender.Reverse {
	return cachedLookup(ctx, d.clients, client.Unmap().WithZone(""), d.lookupReverse)
}

func (d *senderDNS) lookupReverse(ctx context.Context, client netip.Addr) sender.Reverse {
	names, err := d.dns.PTR(ctx, client)
	switch {
	case err != nil && !host.IsNotFound(err):
		return sender.Reverse{}
	case len(names) == 0:
		return sender.Reverse{Status: sender.ReverseMissing}
	}
	status := sender.ReverseUnconfirmed
	for _, name := range names[:min(len(names), maxReverseNames)] {
		if _, err := mail.ParseDomain(name); err != nil {
			continue // spaces and brackets could forge the client's address in what scanners receive
		}
		addrs, _, err := d.dns.Addrs(ctx, name)
		if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == client }) {
			return sender.Reverse{Name: strings.TrimSuffix(name, "."), Status: sender.ReverseConfirmed}
		}
		if err != nil && !host.IsNotFound(err) || len(names) > maxReverseNames {
			status = sender.ReverseUnknown
		}
	}
	return sender.Reverse{Status: status}
}

// domain returns whether a domain can receive mail (RFC 5321 section 5.1).
func (d *senderDNS) domain(ctx context.Context, name mail.Domain) sender.Domain {
	return sender.Domain{Name: name, Status: cachedLookup(ctx, d.domains, name, d.lookupDomain)}
}

func (d *senderDNS) lookupDomain(ctx context.Context, name mail.Domain) sender.DomainStatus {
	records, _, err := d.dns.MX(ctx, string(name))
	switch {
	case errors.Is(err, host.ErrNoName):
		return sender.DomainMissing
	case err != nil && !host.IsNotFound(err):
		return sender.DomainUnknown
	case len(records) == 1 && records[0].Host == ".":
		return sender.DomainNullMX
	case len(records) > 0:
		return sender.DomainOK
	}
	switch _, _, err := d.dns.Addrs(ctx, string(name)); {
	case err == nil:
		return sender.DomainOK
	case host.IsNotFound(err):
		return sender.DomainNoServer
	}
	return sender.DomainUnknown
}
