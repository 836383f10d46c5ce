package smtpd

import (
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync/atomic"

	"bsmtpd/host"
	"bsmtpd/server/smtpd/strict"
)

// listener is one way into the server, such as the edge: its addresses, and what they may
// do who come there. What all ways share is the Server's.
type listener struct {
	name      string // the key of its settings
	addresses []string
	handler   handler
	settings  atomic.Pointer[settings]

	extensions      []string               // extensions that EHLO names, beside those that all listeners have
	commands        map[string]commandFunc // by verb: what it answers of the commands that not all know
	allowDSN        bool                   // its clients may ask to be told of success (RFC 3461): they are no strangers
	allowAuth       bool                   // they may sign in
	auth            Authenticator          // at this desk; nil: at that of all listeners
	allowRequireTLS bool                   // they may require TLS for the rest of the way (RFC 8689)
	implicitTLS     bool                   // TLS begins with the connection
	legacyTLS       bool                   // devices may come that know no newer TLS than that of 1999
	optional        bool                   // nobody has asked for its address: it may be taken

	certs   *host.CertReloader // nil: no STARTTLS
	sockets []net.Listener
}

// commandFunc is strict.Hooks's Command for one verb.
type commandFunc func(s *session, arg []byte) (strict.Response, bool)

// setConfig takes new settings for sessions that begin from now on. Addresses and
// certificate files stay what they were.
func (l *listener) setConfig(cfg Config, hostname string) error {
	prev := l.settings.Load().Config
	cfg.Listen, cfg.TLSCert, cfg.TLSKey = prev.Listen, prev.TLSCert, prev.TLSKey
	next, err := newSettings(cfg, hostname)
	if err == nil {
		l.applySettings(next)
	}
	return err
}

func (l *listener) applySettings(cfg *settings) {
	cfg.connConfig.Extensions = l.extensions
	cfg.connConfig.RequireTLS = l.allowRequireTLS
	if !l.allowDSN {
		cfg.connConfig.HiddenExtension = "DSN"
	}
	if l.certs != nil {
		cfg.connConfig.TLS = l.certs.Config()
		if l.legacyTLS {
			cfg.connConfig.TLS = withLegacyTLS(cfg.connConfig.TLS)
		}
	}
	l.settings.Store(cfg)
}

// listen reads the certificate and opens the addresses. After an error some may be open.
func (l *listener) listen(deps *Deps) (err error) {
	cfg := l.settings.Load()
	if l.certs, err = host.LoadCerts(deps.Host.FS, deps.Log, cfg.TLSCert, cfg.TLSKey); err != nil {
		return fmt.Errorf("%s.%w", l.name, err)
	}
	l.applySettings(cfg)
	key := l.name + ".listen"
	if l.implicitTLS {
		if key += "_tls"; l.certs == nil {
			return fmt.Errorf("%s: no certificate for %s; set tls_cert and tls_key under %s or smtpd", key, l.addresses[0], l.name)
		}
	}
	for _, addr := range l.addresses {
		ln, err := deps.Host.Net.Listen("tcp", addr)
		if err != nil && l.optional {
			deps.Log.Warn("cannot listen on the default address, so customers cannot send mail there; set "+key+" to another address, or leave it empty", "address", addr, "error", err)
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: cannot listen on %s: %w; %s", key, addr, err, host.ListenHint(err))
		}
		l.sockets = append(l.sockets, ln)
	}
	return nil
}

// withLegacyTLS lets clients in as well that know nothing newer than TLS 1.0, or only keys without forward
// secrecy. With others the better way is found as before.
func withLegacyTLS(c *tls.Config) *tls.Config {
	c = c.Clone()
	c.MinVersion = tls.VersionTLS10
	for _, s := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		if !strings.Contains(s.Name, "RC4") {
			c.CipherSuites = append(c.CipherSuites, s.ID)
		}
	}
	return c
}

// handshakeAdvice says what can be done where a client and we find no way to speak TLS.
func (l *listener) handshakeAdvice(err error) string {
	msg := err.Error()
	switch {
	case isCertRejected(err):
		return "the client does not trust this server's certificate and sent no mail; check that the certificate is valid and matches the MX host name"
	case strings.Contains(msg, "does not look like a TLS handshake") && l.implicitTLS:
		return "the client sent plaintext on an implicit TLS port; select SSL/TLS in the client, or use the STARTTLS port"
	case l.name == "relay" && !l.legacyTLS && (strings.Contains(msg, "unsupported versions") || strings.Contains(msg, "no cipher suite")):
		return "the client supports only outdated TLS; update it, register its IP address if static, or set relay.old_tls"
	}
	return ""
}

// isCertRejected reports whether a client has ended a handshake for our certificate. OpenSSL says so in clear where
// all is encrypted already (TLS 1.3), which looks like a record that was damaged on its way.
func isCertRejected(err error) bool {
	msg := err.Error()
	return strings.Contains(msg, "bad record MAC") || strings.Contains(msg, "remote error") && strings.Contains(msg, "certificate")
}

// CertWarnings are what an operator has to do about them, beginning with the key that names the file.
func (s *Server) CertWarnings() (out []string) {
	seen := map[string]bool{}
	for _, l := range s.listeners {
		if warning := l.certs.Warning(); warning != "" && !seen[warning] { // the relay may use the edge's
			seen[warning] = true
			out = append(out, l.name+".tls_cert: "+warning)
		}
	}
	return out
}
