package probe

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// This file implements the DNSBL query and response formats (RFC 5782). It performs no I/O.

var (
	loopback    = netip.MustParsePrefix("127.0.0.0/8")
	errorCodes  = netip.MustParsePrefix("127.255.255.0/24") // access denied, for example to a large public resolver
	neverListed = netip.MustParseAddr("127.0.0.1")          // some lists return this for every unlisted address

	// Every list must contain the first address of each pair and not the second (RFC 5782 section 5).
	testPoints = map[bool][2]netip.Addr{
		false: {netip.MustParseAddr("127.0.0.2"), neverListed},
		true:  {netip.MustParseAddr("::ffff:7f00:2"), netip.MustParseAddr("::ffff:7f00:1")},
	}
)

var errNeverListed = errors.New("the list returned 127.0.0.1, which is not a valid listing code")

// queryName returns the DNS name to query for an address (RFC 5782 sections 2.1 and 2.4).
func queryName(a netip.Addr, zone string) string {
	var b strings.Builder
	if a.Is4() {
		octets := a.As4()
		fmt.Fprintf(&b, "%d.%d.%d.%d.", octets[3], octets[2], octets[1], octets[0])
		return b.String() + zone
	}
	const hex = "0123456789abcdef"
	octets := a.As16()
	for i := len(octets) - 1; i >= 0; i-- {
		b.WriteByte(hex[octets[i]&15])
		b.WriteByte('.')
		b.WriteByte(hex[octets[i]>>4])
		b.WriteByte('.')
	}
	return b.String() + zone
}

// parseResponse returns the answers that count as a listing. An error means that the list is malfunctioning,
// and invalidates the whole response.
func parseResponse(answers []netip.Addr, codes []netip.Prefix) (listings []netip.Addr, err error) {
	for _, a := range answers {
		a = a.Unmap()
		switch {
		case errorCodes.Contains(a):
			return nil, fmt.Errorf("the list returned %s, which means it blocks your DNS resolver; "+
				"set your own resolver in filter.lookups.resolver, or check the list's terms of use", a)
		case a == neverListed:
			return nil, errNeverListed
		case !loopback.Contains(a):
			return nil, fmt.Errorf("the list returned %s, which is not a DNSBL response; its zone may have changed owner, or the resolver may be rewriting responses", a)
		}
		if len(codes) == 0 || matchesCode(codes, a) {
			listings = append(listings, a)
		}
	}
	return listings, nil
}

func matchesCode(codes []netip.Prefix, answer netip.Addr) bool {
	return slices.ContainsFunc(codes, func(p netip.Prefix) bool { return p.Contains(answer) })
}
