package smtpclient

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Identity describes this server, for use in EHLO and to detect routes that loop back to it.
type Identity struct {
	Hostname string // for EHLO

	// ListenAddrs returns the addresses of this node's SMTP listeners. It may be nil.
	ListenAddrs func() []netip.AddrPort

	// Roots are the CAs for certificate verification, as with TLSVerify. If it is nil, the system roots are used.
	Roots *x509.CertPool

	// ClientCert provides the client certificates that routes name. It may be nil.
	ClientCert ClientCertFunc
}

// ClientCertFunc returns the client certificate with the given name, or nil if there is none.
type ClientCertFunc func(name string) *tls.Certificate

// clientCert returns the named client certificate, or nil if name is empty.
func (id *Identity) clientCert(name string) (cert *tls.Certificate, err error) {
	if name == "" {
		return nil, nil
	}
	if id.ClientCert != nil {
		cert = id.ClientCert(name)
	}
	if cert == nil {
		err := fmt.Errorf("unknown client certificate %q: it is not in delivery.client_certificates on %s", name, id.Hostname)
		return nil, fault.Wrap(fault.CertUnknown, err)
	}
	return cert, nil
}

// ForbidsClientAuth reports whether a certificate's extended key usage excludes client authentication (RFC 5280
// section 4.2.1.12). Some servers accept it regardless. cert may be nil.
func ForbidsClientAuth(cert *tls.Certificate) bool {
	if cert == nil {
		return false
	}
	leaf, err := x509.ParseCertificate(cert.Certificate[0])
	if err != nil || len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 {
		return false
	}
	return !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth) && !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
}

// explainClientCert turns fault.CertRefused into fault.CertUsage if that applies to cert, which may be nil.
func (e *ConnectError) explainClientCert(cert *tls.Certificate) {
	if ForbidsClientAuth(cert) && e.RepairCause() == fault.CertRefused {
		e.Err = fault.Wrap(fault.CertUsage, fmt.Errorf("the client certificate is not valid for client authentication: %s", e.Error()))
		e.Reply = mail.Reply{}
	}
}

// isOwnName reports whether name is this server's host name. It is always false if that name is empty or
// "localhost", which identifies no particular server.
func (id *Identity) isOwnName(name string) bool {
	hostname := strings.TrimSuffix(id.Hostname, ".")
	return hostname != "" && !strings.EqualFold(hostname, "localhost") && strings.EqualFold(strings.TrimSuffix(name, "."), hostname)
}

// listensOn reports whether dest is one of this node's listeners. local is the source IP of the connection to dest,
// or the zero Addr before dialing. A wildcard listener is detected when both ends have the same address.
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
