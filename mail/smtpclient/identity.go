package smtpclient

import (
	"crypto/x509"
	"net"
	"net/netip"
	"strings"
)

// Identity is who this server is, so that it can introduce itself and knows itself
// when a route leads back to it.
type Identity struct {
	Hostname string // for EHLO

	// ListenAddrs gives the addresses on which this node takes mail; nil: none.
	ListenAddrs func() []netip.AddrPort

	// Roots verify certificates for the policy "verify"; nil: the system's.
	Roots *x509.CertPool
}

// isOwnName reports whether a server that greets with a name is this one. Without a
// name of our own ("localhost") nothing can be told by it.
func (id *Identity) isOwnName(name string) bool {
	hostname := strings.TrimSuffix(id.Hostname, ".")
	return hostname != "" && !strings.EqualFold(hostname, "localhost") && strings.EqualFold(strings.TrimSuffix(name, "."), hostname)
}

// listensOn reports whether dest is one of our own listeners. local is our end
// of the connection to it, or invalid before there is one: a listener on all
// addresses is met when both ends have the same address.
func (id *Identity) listensOn(dest netip.AddrPort, local netip.Addr) bool {
	if id.ListenAddrs == nil {
		return false
	}
	to, local := dest.Addr().Unmap(), local.Unmap()
	for _, listener := range id.ListenAddrs() {
		a := listener.Addr().Unmap()
		if listener.Port() != dest.Port() {
			continue
		}
		if a == to || a.IsUnspecified() && (to == local || to.IsLoopback() || to.IsUnspecified()) {
			return true
		}
	}
	return false
}

func localAddr(c net.Conn) netip.Addr {
	if a, ok := c.LocalAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr()
	}
	return netip.Addr{}
}
