package smtpd

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// RelayConfig is where customers send mail, under the key relay.
type RelayConfig struct {
	Listen    []string `key:"listen" default:"127.0.0.1:2587" doc:"Listen addresses (host:port) for outbound mail from customer servers and mail clients, usually ports 25, 2525 and 587. An address that is also in smtpd.listen accepts inbound mail as well. Empty: the relay is disabled."`
	ListenTLS []string `key:"listen_tls" default:"" doc:"Listen addresses (host:port) for submission with implicit TLS, usually port 465."`

	Public []string `key:"public" default:"" doc:"Public HOST:PORT addresses of the relay, in order of preference, as shown in customer setup instructions (\"bsmtpd account advice\"). Empty: node.hostname with the ports of the non-loopback listeners."`

	TLSCert string `key:"tls_cert" path:"read" default:"" doc:"PEM certificate chain file. Empty: use smtpd.tls_cert. Without a certificate, clients cannot log in, and customer servers are identified by IP address only."`
	TLSKey  string `key:"tls_key" path:"read" default:"" doc:"PEM private key file for tls_cert."`

	OldTLS bool `key:"old_tls" default:"false" doc:"Allow TLS 1.0 and ciphers without forward secrecy, for legacy document scanners and mail clients. Applies to relay listeners that are not in smtpd.listen. An attacker who records such a connection may recover the password later. Modern clients are not affected."`

	MaxMessage mail.Size `key:"max_message" default:"50MB" reload:"yes" doc:"Size limit for messages that customers send. Larger messages are rejected with 552 5.3.4."`
}

// defaultRelay is where the relay listens if nobody says where. A second server on one machine
// finds it taken.
const defaultRelay = "127.0.0.1:2587"

// Check says what is wrong, one error per key.
func (c RelayConfig) Check() error {
	var errs []error
	bad := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf(key+": "+format, args...))
	}
	if len(c.Listen) > 0 {
		checkListen(c.Listen, bad)
	}
	if len(c.ListenTLS) > 0 {
		checkListen(c.ListenTLS, func(_, format string, args ...any) { bad("listen_tls", format, args...) })
	}
	checkPublic(c.Public, bad)
	if (c.TLSCert == "") != (c.TLSKey == "") {
		bad("tls_cert", "tls_cert and tls_key must be set together")
	}
	if c.MaxMessage < 64<<10 || c.MaxMessage > spool.MaxBodyBytes-1<<20 {
		bad("max_message", "%s is not allowed; use 64KiB to %s", c.MaxMessage, mail.Size(spool.MaxBodyBytes-1<<20))
	}
	return errors.Join(errs...)
}

// checkPublic finds what nobody could put into his mail server.
func checkPublic(list []string, bad func(key, format string, args ...any)) {
	for _, at := range list {
		host, port, err := net.SplitHostPort(at)
		if _, perr := strconv.ParseUint(port, 10, 16); err != nil || perr != nil || heloName(host) != host || host == "" {
			bad("public", "%q is not HOST:PORT", at)
		}
	}
}

// onto is what the edge's settings are for the relay.
func (c RelayConfig) onto(edge Config) Config {
	edge.MaxMessage, edge.GreetWait = c.MaxMessage, 0
	if c.TLSCert != "" {
		edge.TLSCert, edge.TLSKey = c.TLSCert, c.TLSKey
	}
	return edge
}

// OpenRelay adds the ways by which customers send, before Listen. Deps.Relay must be there.
func (s *Server) OpenRelay(cfg RelayConfig) error {
	if err := cfg.Check(); err != nil {
		return err
	}
	first := s.listeners[0]
	set, rules := first.set.Load().Config, relaying{edge: first.rules.(edge), relay: s.deps.Relay}
	var own, shared, strangers []string
	for _, a := range cfg.Listen {
		if !slices.Contains(first.addresses, a) {
			own = append(own, a)
		}
	}
	for _, a := range first.addresses {
		if slices.Contains(cfg.Listen, a) {
			shared = append(shared, a)
		} else {
			strangers = append(strangers, a)
		}
	}
	first.addresses = strangers
	both := rules
	both.strangers = true
	for _, way := range []struct {
		*listener
		set Config
	}{
		{&listener{name: "relay", addresses: own, rules: rules, receipts: true, requires: !s.others(), old: cfg.OldTLS, optional: slices.Equal(own, []string{defaultRelay})}, cfg.onto(set)},
		{&listener{name: "relay", addresses: cfg.ListenTLS, rules: rules, receipts: true, requires: !s.others(), old: cfg.OldTLS, secure: true}, cfg.onto(set)},
		{&listener{name: "smtpd", addresses: shared, rules: both}, set},
	} {
		if len(way.addresses) == 0 {
			continue
		}
		way.signs = true
		if err := s.add(way.listener, way.set); err != nil {
			return err
		}
	}
	return nil
}

// SetRelay takes new settings for customers' sessions that begin from now on, beside those that
// SetConfig has taken for the edge.
func (s *Server) SetRelay(cfg RelayConfig) error {
	set := s.shared().Config
	for _, l := range s.listeners[1:] {
		to := set
		if l.name != "smtpd" {
			to = cfg.onto(set)
		}
		if err := l.setConfig(to, s.deps.Hostname); err != nil {
			return err
		}
	}
	return nil
}
