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
	rules     rules
	set       atomic.Pointer[settings]

	offers   []string           // extensions that EHLO names, beside those that all listeners have
	commands map[string]command // by verb: what it answers of the commands that not all know
	receipts bool               // its clients may ask to be told of success (RFC 3461): they are no strangers
	signs    bool               // they may sign in
	desk     SignIn             // at this desk; nil: at that of all listeners
	requires bool               // they may require TLS for the rest of the way (RFC 8689)
	secure   bool               // TLS begins with the connection
	old      bool               // devices may come that know no newer TLS than that of 1999
	optional bool               // nobody has asked for its address: it may be taken

	tls   *host.CertReloader // nil: no STARTTLS
	ports []net.Listener
}

// command is strict.Hooks's Command for one verb.
type command func(s *session, arg []byte) (strict.Response, bool)

// setConfig takes new settings for sessions that begin from now on. Addresses and
// certificate files stay what they were.
func (l *listener) setConfig(cfg Config, hostname string) error {
	was := l.set.Load().Config
	cfg.Listen, cfg.TLSCert, cfg.TLSKey = was.Listen, was.TLSCert, was.TLSKey
	set, err := newSettings(cfg, hostname)
	if err == nil {
		l.use(set)
	}
	return err
}

func (l *listener) use(set *settings) {
	set.wire.Extensions = l.offers
	set.wire.RequireTLS = l.requires
	if !l.receipts {
		set.wire.HiddenExtension = "DSN"
	}
	if l.tls != nil {
		set.wire.TLS = l.tls.Config()
		if l.old {
			set.wire.TLS = oldToo(set.wire.TLS)
		}
	}
	l.set.Store(set)
}

// listen reads the certificate and opens the addresses. After an error some may be open.
func (l *listener) listen(deps *Deps) (err error) {
	set := l.set.Load()
	if l.tls, err = host.LoadCerts(deps.Host.FS, deps.Log, set.TLSCert, set.TLSKey); err != nil {
		return fmt.Errorf("%s.%w", l.name, err)
	}
	l.use(set)
	key := l.name + ".listen"
	if l.secure {
		if key += "_tls"; l.tls == nil {
			return fmt.Errorf("%s: no certificate for %s; set tls_cert and tls_key under %s or smtpd", key, l.addresses[0], l.name)
		}
	}
	for _, addr := range l.addresses {
		p, err := deps.Host.Net.Listen("tcp", addr)
		if err != nil && l.optional {
			deps.Log.Warn("cannot listen on the default address, so customers cannot send mail there; set "+key+" to another address, or leave it empty", "address", addr, "error", err)
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: cannot listen on %s: %w; %s", key, addr, err, host.ListenHint(err))
		}
		l.ports = append(l.ports, p)
	}
	return nil
}

// oldToo lets clients in as well that know nothing newer than TLS 1.0, or only keys without forward
// secrecy. With others the better way is found as before.
func oldToo(c *tls.Config) *tls.Config {
	c = c.Clone()
	c.MinVersion = tls.VersionTLS10
	for _, s := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		if !strings.Contains(s.Name, "RC4") {
			c.CipherSuites = append(c.CipherSuites, s.ID)
		}
	}
	return c
}

// shakeAdvice says what can be done where a client and we find no way to speak TLS.
func (l *listener) shakeAdvice(err error) string {
	said := err.Error()
	switch {
	case distrusts(err):
		return "the client does not trust this server's certificate and sent no mail; check that the certificate is valid and matches the MX host name"
	case strings.Contains(said, "does not look like a TLS handshake") && l.secure:
		return "the client sent plaintext on an implicit TLS port; select SSL/TLS in the client, or use the STARTTLS port"
	case l.name == "relay" && !l.old && (strings.Contains(said, "unsupported versions") || strings.Contains(said, "no cipher suite")):
		return "the client supports only outdated TLS; update it, register its IP address if static, or set relay.old_tls"
	}
	return ""
}

// distrusts reports whether a client has ended a handshake for our certificate. OpenSSL says so in clear where
// all is encrypted already (TLS 1.3), which looks like a record that was damaged on its way.
func distrusts(err error) bool {
	text := err.Error()
	return strings.Contains(text, "bad record MAC") || strings.Contains(text, "remote error") && strings.Contains(text, "certificate")
}

// Certificates are what an operator has to do about them, beginning with the key that names the file.
func (s *Server) Certificates() (out []string) {
	said := map[string]bool{}
	for _, l := range s.listeners {
		if w := l.tls.Warning(); w != "" && !said[w] { // the relay may use the edge's
			said[w] = true
			out = append(out, l.name+".tls_cert: "+w)
		}
	}
	return out
}
