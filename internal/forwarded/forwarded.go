// Package forwarded finds the client of an HTTP request that may have passed through reverse
// proxies. The API and the portal both use it, so they agree on a client's address.
package forwarded

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Client returns the address of a request's client, and whether the client used TLS. The address
// is invalid if the peer has none, as on a Unix socket.
//
// X-Forwarded-For and X-Forwarded-Proto count only if the peer is trusted: on loopback, or in
// proxies. Each proxy appends the address of its own peer, so the client is the rightmost untrusted
// address. The client itself may have written everything left of that. An entry that is not an
// address ends the search at the proxy that passed it on.
func Client(r *http.Request, proxies []netip.Prefix) (addr netip.Addr, tls bool) {
	addr, tls = parseAddr(r.RemoteAddr), r.TLS != nil
	if !isTrusted(addr, proxies) {
		return addr, tls
	}
	proto, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",") // the first is the client's
	tls = tls || strings.EqualFold(strings.TrimSpace(proto), "https")
	hops := strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
	for _, hop := range slices.Backward(hops) {
		next := parseAddr(strings.TrimSpace(hop))
		if !next.IsValid() {
			break
		}
		if addr = next; !isTrusted(addr, proxies) {
			break
		}
	}
	return addr, tls
}

// parseAddr parses an address with or without a port. It drops an IPv6 zone, which is free text.
func parseAddr(text string) netip.Addr {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(text)
		addr = withPort.Addr()
	}
	return addr.WithZone("").Unmap()
}

func isTrusted(addr netip.Addr, proxies []netip.Prefix) bool {
	return addr.IsLoopback() || slices.ContainsFunc(proxies, func(p netip.Prefix) bool { return p.Contains(addr) })
}
