package smtpd

import (
	"cmp"
	"fmt"
	"net"
	"sync/atomic"

	"bsmtpd/host"
	"bsmtpd/internal/legacytls"
	"bsmtpd/server/smtpd/strict"
)

// listener is a set of listen addresses with one policy, such as MX, submission or ODMR. State that all listeners
// share is in Server.
type listener struct {
	name      string // its configuration section
	addresses []string
	handler   handler
	settings  atomic.Pointer[settings]

	extensions      []string               // EHLO extensions in addition to the common ones
	commands        map[string]commandFunc // handlers for listener-specific commands, by verb
	allowDSN        bool                   // offer DSN (RFC 3461), including NOTIFY=SUCCESS; for customers only
	allowAuth       bool                   // offer AUTH
	auth            Authenticator          // overrides Deps.Auth if not nil
	allowRequireTLS bool                   // offer REQUIRETLS (RFC 8689)
	implicitTLS     bool                   // connections start with a TLS handshake
	legacyTLS       bool                   // allow outdated TLS, and AUTH over it; see isMX
	optional        bool                   // the address is the default, so failing to listen is only a warning

	certs   *host.CertReloader // nil disables STARTTLS
	sockets []net.Listener
}

// commandFunc handles one verb for strict.Hooks.Command.
type commandFunc func(s *session, arg []byte) (strict.Response, bool)

// isMX reports whether the listener accepts mail from the Internet. It then always allows outdated TLS, because the
// alternative is plaintext (RFC 7435 section 3).
func (l *listener) isMX() bool { return l.name == "smtpd" }

// setConfig reloads the settings for new sessions, except for listen addresses and certificate paths.
func (l *listener) setConfig(cfg Config, hostname string) error {
	prev := l.settings.Load().Config
	cfg.Listen, cfg.TLSCert, cfg.TLSKey = prev.Listen, prev.TLSCert, prev.TLSKey
	cfg.ECDSAFiles = prev.ECDSAFiles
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
		if l.legacyTLS || l.isMX() {
			cfg.connConfig.TLS = legacytls.Allow(cfg.connConfig.TLS)
		}
	}
	l.settings.Store(cfg)
}

// listen loads the certificate and opens the sockets. Some may remain open after an error.
func (l *listener) listen(deps *Deps) (err error) {
	cfg := l.settings.Load()
	if l.certs, err = host.LoadCerts(deps.Host.FS, deps.Log, cfg.TLSCert, cfg.TLSKey, cfg.ECDSAFiles); err != nil {
		return fmt.Errorf("%s.%w", l.name, err)
	}
	l.certs = cmp.Or(l.certs, deps.DefaultCerts)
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

// handshakeAdvice returns a hint for the operator about a failed TLS handshake, or "" if there is none.
func (l *listener) handshakeAdvice(err error) string {
	switch {
	case isCertRejected(err):
		return "the client does not trust this server's certificate and sent no mail; check that the certificate is valid and matches the MX host name"
	case isPlaintext(err) && l.implicitTLS:
		return "the client sent plaintext on an implicit TLS port; select SSL/TLS in the client, or use the STARTTLS port"
	case l.isMX() || l.legacyTLS || !legacytls.IsMismatch(err):
		return ""
	case l.name == "relay":
		return "the client supports only outdated TLS; update it, register its IP address if static, or set relay.legacy_tls"
	}
	return "the client supports only outdated TLS; update it, or set relay.legacy_tls"
}

// CertWarnings returns warnings for the operator about the listeners' certificates. Each starts with the
// configuration key.
func (s *Server) CertWarnings() (out []host.CertWarning) {
	seen := map[host.CertWarning]bool{}
	for _, l := range s.listeners {
		for _, warning := range l.certs.Warnings("") {
			if !seen[warning] { // listeners may share a certificate
				seen[warning] = true
				warning.Text = l.name + "." + warning.Text
				out = append(out, warning)
			}
		}
	}
	return out
}

// PlaintextMXAddrs returns the addresses of the MX listener if it does not offer STARTTLS, and nil otherwise.
func (s *Server) PlaintextMXAddrs() []net.Addr {
	if s.listeners[0].certs != nil {
		return nil
	}
	return s.Addrs("smtpd")
}
