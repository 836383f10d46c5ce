package smtpd

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// RelayConfig configures the submission listeners. Its settings are in the "relay" section of the configuration.
type RelayConfig struct {
	Listen    []string `key:"listen" default:"127.0.0.1:2587" doc:"Listen addresses (host:port) for outbound mail from customer servers and mail clients, usually ports 25, 2525 and 587. An address that is also in smtpd.listen accepts inbound mail as well. Empty: the relay is disabled."`
	ListenTLS []string `key:"listen_tls" default:"" doc:"Listen addresses (host:port) for submission with implicit TLS, usually port 465."`

	Public []string `key:"public" default:"" doc:"Public HOST:PORT addresses of the relay, in order of preference, as shown in customer setup instructions (\"bsmtpd account advice\") and by autoconfig and Autodiscover. Empty: node.hostname with the ports of the non-loopback listeners."`

	TLSCert string `key:"tls_cert" path:"read" default:"" doc:"PEM certificate chain file. Empty: use smtpd.tls_cert, or else the ACME certificate. Without a certificate, clients cannot log in, and customer servers are identified by IP address only."`
	TLSKey  string `key:"tls_key" path:"read" default:"" doc:"PEM private key file for tls_cert."`
	host.ECDSAFiles

	LegacyTLS bool `key:"legacy_tls" default:"false" doc:"Allow customers to log in over TLS 1.0, TLS 1.1 and ciphers without forward secrecy, for legacy document scanners and mail clients. Applies to the relay and ODMR listeners. Addresses in smtpd.listen always accept such TLS, but offer AUTH over it only with this setting. An attacker who records such a connection may recover the password later. Modern clients are not affected."`

	MaxMessage mail.Size `key:"max_message" default:"50MB" reload:"yes" doc:"Size limit for messages that customers send. Larger messages are rejected with 552 5.3.4."`
}

// defaultRelayAddr is the default submission address. It may already be in use by another instance on the same
// host.
const defaultRelayAddr = "127.0.0.1:2587"

// Check reports all invalid settings, each with its configuration key.
func (c RelayConfig) Check() error {
	var errs []error
	addError := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf(key+": "+format, args...))
	}
	if len(c.Listen) > 0 {
		checkListen(c.Listen, addError)
	}
	if len(c.ListenTLS) > 0 {
		checkListen(c.ListenTLS, func(_, format string, args ...any) { addError("listen_tls", format, args...) })
	}
	checkPublic(c.Public, addError)
	errs = append(errs, host.CheckCertFiles(c.TLSCert, c.TLSKey, c.ECDSAFiles))
	if c.MaxMessage < 64<<10 || c.MaxMessage > spool.MaxBodyBytes-1<<20 {
		addError("max_message", "%s is not allowed; use 64KiB to %s", c.MaxMessage, mail.Size(spool.MaxBodyBytes-1<<20))
	}
	return errors.Join(errs...)
}

// checkPublic reports public addresses that are not a valid HOST:PORT.
func checkPublic(list []string, addError func(key, format string, args ...any)) {
	for _, addr := range list {
		host, port, err := net.SplitHostPort(addr)
		if _, perr := strconv.ParseUint(port, 10, 16); err != nil || perr != nil || sanitizeHelo(host) != host || host == "" {
			addError("public", "%q is not HOST:PORT", addr)
		}
	}
}

// overlay derives the settings of a submission listener from base, the MX settings.
func (c RelayConfig) overlay(base Config) Config {
	base.MaxMessage, base.GreetWait = c.MaxMessage, 0
	if c.TLSCert != "" {
		base.TLSCert, base.TLSKey = c.TLSCert, c.TLSKey
		base.ECDSAFiles = c.ECDSAFiles
	}
	return base
}

// AddRelay adds the submission listeners. Call it before Listen. Deps.Outbound must be set.
func (s *Server) AddRelay(cfg RelayConfig) error {
	if err := cfg.Check(); err != nil {
		return err
	}
	mx := s.listeners[0]
	conf, relayOnly := mx.settings.Load().Config, relayHandler{mx: mx.handler.(mxHandler), outbound: s.deps.Outbound}
	var relayAddrs, sharedAddrs, mxAddrs []string
	for _, a := range cfg.Listen {
		if !slices.Contains(mx.addresses, a) {
			relayAddrs = append(relayAddrs, a)
		}
	}
	for _, a := range mx.addresses {
		if slices.Contains(cfg.Listen, a) {
			sharedAddrs = append(sharedAddrs, a)
		} else {
			mxAddrs = append(mxAddrs, a)
		}
	}
	mx.addresses = mxAddrs
	combined := relayOnly
	combined.sharedWithMX = true
	for _, spec := range []struct {
		*listener
		conf Config
	}{
		{&listener{name: "relay", addresses: relayAddrs, handler: relayOnly, allowDSN: true, allowRequireTLS: !s.usesSmarthost(), optional: slices.Equal(relayAddrs, []string{defaultRelayAddr})}, cfg.overlay(conf)},
		{&listener{name: "relay", addresses: cfg.ListenTLS, handler: relayOnly, allowDSN: true, allowRequireTLS: !s.usesSmarthost(), implicitTLS: true}, cfg.overlay(conf)},
		{&listener{name: "smtpd", addresses: sharedAddrs, handler: combined}, conf},
	} {
		if len(spec.addresses) == 0 {
			continue
		}
		spec.allowAuth, spec.legacyTLS = true, cfg.LegacyTLS
		if err := s.addListener(spec.listener, spec.conf); err != nil {
			return err
		}
	}
	return nil
}

// SetRelayConfig reloads the settings for new sessions on submission and ODMR listeners. They are derived from the
// MX settings, so call SetConfig first.
func (s *Server) SetRelayConfig(cfg RelayConfig) error {
	conf := s.sharedSettings().Config
	for _, l := range s.listeners[1:] {
		merged := conf
		if l.name != "smtpd" {
			merged = cfg.overlay(conf)
		}
		if err := l.setConfig(merged, s.deps.Hostname); err != nil {
			return err
		}
	}
	return nil
}
