package config

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/server/acme"
)

// LetsEncrypt is the value of acme.directory for Let's Encrypt.
const LetsEncrypt = acme.LetsEncrypt

// APIUsesACME reports whether api.address serves HTTPS with the ACME certificate.
func (c *Config) APIUsesACME() bool {
	if !c.ACME.Enabled() || c.API.Address == "" || c.API.TLSCert != "" || c.ACME.HTTPS == "never" {
		return false
	}
	name, _, _ := net.SplitHostPort(c.API.Address)
	addr, _ := netip.ParseAddr(name)
	return c.ACME.HTTPS == "always" || !addr.IsLoopback() && !strings.EqualFold(name, "localhost")
}

// ACMETLSAddrs returns the listeners outside the acme section that may receive and answer a tls-alpn-01 challenge.
// These are the API on any port, because port 443 may be forwarded to it, and a mail listener on port 443 itself.
func (c *Config) ACMETLSAddrs() (addrs []string) {
	if c.APIUsesACME() {
		addrs = append(addrs, c.API.Address)
	}
	add := func(ownCert string, listeners ...[]string) {
		for _, a := range slices.Concat(listeners...) {
			if c.ACME.Enabled() && ownCert == "" && c.SMTPD.TLSCert == "" && strings.HasSuffix(a, ":443") {
				addrs = append(addrs, a)
			}
		}
	}
	add(c.Relay.TLSCert, c.Relay.ListenTLS)
	add(c.Mailbox.TLSCert, c.Mailbox.IMAP.ListenTLS, c.Mailbox.POP3.ListenTLS)
	return addrs
}

// hasDefaultCert reports whether submission, POP3 and IMAP have a certificate without their own tls_cert.
func (c *Config) hasDefaultCert() bool { return c.SMTPD.TLSCert != "" || c.ACME.Enabled() }

// checkACME validates the acme section against the others. used lists the addresses of the mail listeners.
func (c *Config) checkACME(errs *validator, used []string) {
	if !c.ACME.Enabled() {
		return
	}
	if c.Node.Hostname != "" {
		_, err := acme.Config{}.CertificateNames(c.Node.Hostname)
		errs.failIf(err != nil, "node.hostname", "%v", err)
	}
	used = append(slices.Clone(used), c.API.Address, c.Node.Cluster.Listen)
	check := func(key string, addrs []string) {
		for _, a := range addrs {
			errs.failIf(slices.Contains(used, a) && !strings.HasSuffix(a, ":0"), key, "%q is already used by another listener; choose another port, or remove it", a)
			used = append(used, a)
		}
	}
	plain, implicitTLS := c.ACME.ListenAddrs()
	check("acme.listen", plain)
	check("acme.listen_tls", implicitTLS)
}
