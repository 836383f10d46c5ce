package probe

import (
	"fmt"
	"net/netip"
	"strings"
)

// This file knows how block lists speak (RFC 5782). It asks nobody.

var (
	loopback = netip.MustParsePrefix("127.0.0.0/8")
	errors24 = netip.MustParsePrefix("127.255.255.0/24") // "you may not ask", "your resolver is too large"
	nobody   = netip.MustParseAddr("127.0.0.1")          // of lists that say so of everybody who is not in them

	// Every list has the first of each pair and never the second (RFC 5782 section 5).
	testPoints = map[bool][2]netip.Addr{
		false: {netip.MustParseAddr("127.0.0.2"), nobody},
		true:  {netip.MustParseAddr("::ffff:7f00:2"), netip.MustParseAddr("::ffff:7f00:1")},
	}
)

// question is the name by which a list is asked about an address (RFC 5782 sections 2.1 and 2.4).
func question(a netip.Addr, zone string) string {
	var b strings.Builder
	if a.Is4() {
		q := a.As4()
		fmt.Fprintf(&b, "%d.%d.%d.%d.", q[3], q[2], q[1], q[0])
		return b.String() + zone
	}
	const hex = "0123456789abcdef"
	q := a.As16()
	for i := len(q) - 1; i >= 0; i-- {
		b.WriteByte(hex[q[i]&15])
		b.WriteByte('.')
		b.WriteByte(hex[q[i]>>4])
		b.WriteByte('.')
	}
	return b.String() + zone
}

// read says whether an answer counts. An error is a list that does not do its work: whatever else
// stands in its answer means nothing.
func read(answers []netip.Addr, count []netip.Prefix) (listed bool, err error) {
	for _, a := range answers {
		a = a.Unmap()
		switch {
		case errors24.Contains(a):
			return false, fmt.Errorf("the list returned %s, which means it blocks your DNS resolver; "+
				"set your own resolver in filter.ask.resolver, or check the list's terms of use", a)
		case a == nobody:
			return false, fmt.Errorf("the list returned %s, which is not a valid listing code", a)
		case !loopback.Contains(a):
			return false, fmt.Errorf("the list returned %s, which is not a DNSBL response; its zone may have changed owner, or the resolver may be rewriting responses", a)
		}
		if len(count) == 0 {
			listed = true
		}
		for _, p := range count {
			listed = listed || p.Contains(a)
		}
	}
	return listed, nil
}
