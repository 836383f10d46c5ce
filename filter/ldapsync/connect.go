package ldapsync

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/host"
	"bsmtpd/mail/smtpclient"
)

// Limits of connecting.
const (
	connectTimeout  = 15 * time.Second // for each address, including the TLS handshake
	maxAddresses    = 4                // addresses that are tried
	lastServicePort = 1024
)

// syncError is an error with the problem under which it is stored.
type syncError struct {
	problem sources.Problem
	text    string
}

func (e *syncError) Error() string { return e.text }

func fail(problem sources.Problem, format string, args ...any) error {
	return &syncError{problem, fmt.Sprintf(format, args...)}
}

// connect opens a connection to the first of a source's addresses that works. It is encrypted and verified unless the
// source has NoTLS.
func (s *Syncer) connect(ctx context.Context, src *sources.Source) (conn net.Conn, err error) {
	u, err := parseURL(src.Settings.Server.URL)
	if err != nil {
		return nil, err
	}
	guard, err := s.guardFor(ctx, src.Key, src.Settings)
	if err != nil {
		return nil, err
	}
	addrs, err := s.resolve(ctx, src, u.host)
	if err != nil {
		return nil, err
	}
	var first error
	for _, a := range addrs[:min(len(addrs), maxAddresses)] {
		if conn, err = s.connectTo(ctx, src.Settings.Server, u, a.Unmap(), guard); err == nil {
			return conn, nil
		}
		if first == nil || problemOf(first) == sources.Internal {
			first = err
		}
	}
	return nil, first
}

// guardFor returns the restrictions on a source's connections, or nil if there are none. A login address is always
// restricted, because a customer's token can report any address.
func (s *Syncer) guardFor(ctx context.Context, k sources.Key, settings sources.Settings) (*smtpclient.RouteGuard, error) {
	if settings.SetBy == directory.RouteByOperator && !settings.Server.LoginAddress {
		return nil, nil
	}
	return s.deps.RouteGuards(ctx, k.Login)
}

// resolve returns at least one address of a source's server.
func (s *Syncer) resolve(ctx context.Context, src *sources.Source, name string) ([]netip.Addr, error) {
	if src.Settings.Server.LoginAddress {
		return s.customerAddresses(src.Key)
	}
	if a, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{a}, nil
	}
	addrs, _, err := s.deps.Host.DNS.Addrs(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("look up %s: %w", name, host.SimplifyError(err))
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%s has no A or AAAA record", name)
	}
	return addrs, nil
}

// customerAddresses returns the addresses of an account's online sessions, newest first, and then its fixed addresses.
func (s *Syncer) customerAddresses(k sources.Key) (addrs []netip.Addr, err error) {
	presence, err := s.presence(k.Login)
	if err != nil {
		return nil, err
	}
	for _, session := range slices.Backward(presence.Sessions) {
		if session.IsOnline() && session.Address.IsValid() {
			addrs = append(addrs, session.Address)
		}
	}
	account, err := s.deps.Directory.Account(k.Login)
	if account != nil {
		addrs = append(addrs, account.Addresses...)
	}
	if err == nil && len(addrs) == 0 {
		err = fail(sources.Offline, "account %s is not logged in with an IP address; the list is synced at its next login", k.Login)
	}
	return addrs, err
}

// checkDestination applies the rule for routes, with the LDAP ports instead of the SMTP ports. guard may be nil.
func checkDestination(guard *smtpclient.RouteGuard, to netip.AddrPort) error {
	switch port := to.Port(); {
	case guard == nil:
	case guard.Blocks(to.Addr()):
		return errInternal()
	case port <= lastServicePort && port != ldapPort && port != ldapsPort:
		return fail(sources.Internal, "port %d is not allowed; use 389, 636 or a port above 1024", port)
	}
	return nil
}

func errInternal() error {
	return fail(sources.Internal, "the server has an internal address, which only your provider can set in the URL; use its public address")
}

func (s *Syncer) connectTo(ctx context.Context, server sources.Server, u serverURL, a netip.Addr, guard *smtpclient.RouteGuard) (net.Conn, error) {
	to := netip.AddrPortFrom(a, u.port)
	if err := checkDestination(guard, to); err != nil {
		return nil, err
	}
	var local netip.Addr
	if own := s.deps.SourceIPs(); len(own) > 0 {
		i := slices.IndexFunc(own, func(ip netip.Addr) bool { return ip.Is4() == a.Is4() })
		if i < 0 {
			return nil, fmt.Errorf("no source address is configured for the address family of %s", a)
		}
		local = own[i]
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := s.deps.Host.Net.Dial(ctx, "tcp", local, to.String())
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w; check that the firewall allows the addresses from which mail is delivered", to, host.SimplifyError(err))
	}
	// If both ends have the same address, the destination is an unconfigured address of this machine.
	if from, err := netip.ParseAddrPort(conn.LocalAddr().String()); guard != nil && err == nil && from.Addr().Unmap() == a {
		conn.Close()
		return nil, errInternal()
	}
	if server.NoTLS {
		return conn, nil
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	secured, err := secure(conn, server, u)
	if err != nil {
		conn.Close()
		if ctx.Err() != nil {
			err = fmt.Errorf("%s did not answer in time; check the port, and whether it needs ldap:// or ldaps://", to)
		}
	}
	return secured, err
}

// startTLSRequest is the StartTLS extended request (RFC 4511 section 4.14.1). It is sent without the library, so that
// limitedConn can be placed above TLS.
const startTLSRequest = "\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037"

func startTLS(conn net.Conn) error {
	if _, err := io.WriteString(conn, startTLSRequest); err != nil {
		return err
	}
	message, err := (&limitedConn{Conn: conn}).readMessage()
	if err != nil {
		return fail(sources.BadTLS, "StartTLS failed (%v); if the port expects TLS from the start, use ldaps://", host.SimplifyError(err))
	}
	fields, _, _ := cutElement(message)
	_, operation, _ := cutElement(fields) // skips the message ID
	result, _, _ := cutElement(operation)
	if code, _, _ := cutElement(result); string(code) != "\x00" {
		return fail(sources.BadTLS, "the server refused StartTLS, so the password was not sent; install a certificate on the server")
	}
	return nil
}

// secure starts TLS on a connection, and verifies the server's certificate.
func secure(conn net.Conn, server sources.Server, u serverURL) (net.Conn, error) {
	if !u.implicitTLS {
		if err := startTLS(conn); err != nil {
			return nil, err
		}
	}
	config := &tls.Config{ServerName: u.host}
	if server.CA != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(server.CA))
	}
	if server.Fingerprint != "" {
		config.InsecureSkipVerify = true // the fingerprint replaces the checks of issuer, name and expiry
		config.VerifyConnection = func(state tls.ConnectionState) error {
			if fingerprint(state.PeerCertificates[0]) != server.Fingerprint {
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: errors.New("it is not the pinned certificate")}
			}
			return nil
		}
	}
	secured := tls.Client(conn, config)
	err := secured.Handshake()
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(e.UnverifiedCertificates) > 0 {
		remedy := "set its CA certificate"
		if _, wrongName := errors.AsType[x509.HostnameError](e.Err); wrongName {
			remedy = "use its name in the URL"
		}
		return nil, fail(sources.BadTLS, "the server's certificate is not trusted (%.150v); %s, or check and pin its fingerprint %s",
			e.Err, remedy, fingerprint(e.UnverifiedCertificates[0]))
	}
	if err != nil {
		return nil, fail(sources.BadTLS, "the TLS handshake failed (%v); check that the server has a certificate, and use ldap:// for a StartTLS port", host.SimplifyError(err))
	}
	return secured, nil
}

func fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:])
}

// problemOf returns the problem under which an error is stored.
func problemOf(err error) sources.Problem {
	if e, ok := errors.AsType[*syncError](err); ok {
		return e.problem
	}
	return sources.Unreachable
}
