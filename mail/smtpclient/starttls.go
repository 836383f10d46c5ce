package smtpclient

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"bsmtpd/internal/legacytls"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/tlspolicy"
)

// tlsAttempt holds the TLS requirements and the fallback state for connecting to one address.
type tlsAttempt struct {
	routePolicy  nexthop.TLSPolicy
	domainPolicy *tlspolicy.HostPolicy // the remote domain's policy; nil if only routePolicy applies
	host         string                // the name that the certificate must match under TLSVerify
	implicit     bool                  // see Target.ImplicitTLS
	pins         []string              // see Target.Pins
	clientCert   *tls.Certificate      // nil if none is presented
	legacy       bool                  // an earlier handshake failed, so offer what servers from 2008 support
	fallbackErr  error                 // if set, the reason for falling back to cleartext
}

func newTLSAttempt(policy nexthop.TLSPolicy, h server) tlsAttempt {
	t := tlsAttempt{routePolicy: policy, domainPolicy: h.policy, host: h.name}
	if p := h.policy; p != nil {
		t.host = p.ServerName
		if p.CleartextReason != "" && !p.RequiresTLS() {
			t.fallbackErr = &tlspolicy.Failure{Result: tlspolicy.ValidationFailure, Text: p.CleartextReason}
		}
	}
	return t
}

// requiredBy describes the policy that forbids cleartext, or returns "" if cleartext is allowed.
func (t *tlsAttempt) requiredBy() string {
	switch {
	case t.domainPolicy != nil && t.domainPolicy.RequiresTLS():
		return t.domainPolicy.RequiredBy()
	case t.routePolicy == nexthop.TLSRequire, t.routePolicy == nexthop.TLSVerify:
		return fmt.Sprintf("the route's TLS policy is %q", t.routePolicy)
	}
	return ""
}

// startTLS negotiates TLS as the policy requires (RFC 3207). Opportunistic TLS accepts any certificate and old
// protocol versions, because weak encryption is better than none.
func (c *Conn) startTLS(ctx context.Context, self *Identity, t tlsAttempt) *ConnectError {
	switch {
	case t.routePolicy == nexthop.TLSNone:
		return c.useCleartext("TLS is disabled")
	case t.fallbackErr != nil:
		errors.As(t.fallbackErr, &c.TLSFailure)
		return c.useCleartext(t.fallbackErr.Error())
	case !c.Ext.StartTLS:
		return c.handleNoStartTLS(t, mail.Reply{}, "the server does not offer STARTTLS")
	}
	resp, err := c.Command("STARTTLS")
	switch {
	case err != nil:
		return c.handleTLSFailure(t, err)
	case !resp.Positive():
		return c.handleNoStartTLS(t, resp.Reply, "the server rejected STARTTLS: "+resp.String())
	case c.r.Buffered() > 0:
		return c.handleTLSFailure(t, &ProtocolError{"the server sent extra data after its STARTTLS reply"})
	}
	if err := c.handshakeTLS(ctx, self, t); err != nil {
		cerr := c.handleTLSFailure(t, err)
		cerr.retryLegacyTLS = t.requiredBy() == "" && !t.legacy
		return cerr
	}
	cerr := c.hello(self, "") // RFC 3207 section 4.2: discard all state and repeat EHLO
	if cerr != nil && cerr.Reply.Code == 0 && !cerr.Loop {
		// In TLS 1.3 the client finishes the handshake first. If the server rejects it, for example for lack of a
		// client certificate, the error appears only now.
		return c.handleTLSFailure(t, tlsError(cerr.Err))
	}
	return cerr
}

var errPlainPort = fault.Wrap(fault.PlainPort, errors.New("the port does not use implicit TLS: the server answered in plaintext"))

// handshakeTLS performs the TLS handshake and switches the connection to TLS.
func (c *Conn) handshakeTLS(ctx context.Context, self *Identity, t tlsAttempt) error {
	tc := tls.Client(c.raw, c.tlsConfig(self, t))
	if err := tc.HandshakeContext(ctx); err != nil {
		if t.implicit && errors.As(err, new(tls.RecordHeaderError)) {
			return tlsError(errPlainPort)
		}
		return tlsError(fmt.Errorf("%w%s", c.DescribeError(err), certificateAdvice(err)))
	}
	c.net, c.Secure = tc, true
	st := tc.ConnectionState()
	c.legacyTLS = legacytls.InUse(st)
	c.TLS = tls.VersionName(st.Version) + " " + tls.CipherSuiteName(st.CipherSuite)
	c.Trace.Note(c.TLS)
	c.resetBuffers()
	c.Watchdog.kick()
	return nil
}

// handleNoStartTLS handles a server that does not offer or rejects STARTTLS. It fails if TLS is required, and
// continues in cleartext otherwise.
func (c *Conn) handleNoStartTLS(t tlsAttempt, reply mail.Reply, reason string) *ConnectError {
	c.TLSFailure = &tlspolicy.Failure{Result: tlspolicy.NoStartTLS, Text: reason}
	requiredBy := t.requiredBy()
	if requiredBy == "" {
		return c.useCleartext(reason)
	}
	err := fmt.Errorf("%s: %s, and %s", c.Host, reason, requiredBy)
	switch {
	case t.domainPolicy != nil:
		cerr := c.connectError(mail.Reply{}, err)
		cerr.PolicyFailed = true
		return cerr
	case reply.Code != 0:
		return c.refusalError(reply, fault.TLSFailed, "STARTTLS refused")
	}
	return c.connectError(mail.Reply{}, fault.Wrap(fault.NoStartTLS, err))
}

// useCleartext records why the session continues without TLS.
func (c *Conn) useCleartext(reason string) *ConnectError {
	c.TLS = "none: " + reason
	return nil
}

// handleTLSFailure records a failed TLS negotiation. The returned error requests a cleartext retry if the policy
// allows it.
func (c *Conn) handleTLSFailure(t tlsAttempt, err error) *ConnectError {
	if c.TLSFailure == nil {
		c.TLSFailure = &tlspolicy.Failure{Result: tlspolicy.ValidationFailure, Text: err.Error()}
	}
	c.Trace.Note(err.Error())
	requiredBy := t.requiredBy()
	if t.domainPolicy != nil && requiredBy != "" {
		err = fmt.Errorf("%s: %w, and %s", c.Host, c.TLSFailure, requiredBy)
	} else if fault.CauseOf(err) == fault.None { // otherwise it comes from tlsError
		err = tlsError(err)
	}
	cerr := c.connectError(mail.Reply{}, err)
	cerr.retryCleartext, cerr.PolicyFailed = requiredBy == "", t.domainPolicy != nil && requiredBy != ""
	return cerr
}

// tlsConfig returns the TLS configuration for an attempt. If there is a domain policy, the certificate is checked
// against it even when it is not enforced, so that failures appear in TLS reports. There is no session cache, so
// every handshake presents a certificate.
func (c *Conn) tlsConfig(self *Identity, t tlsAttempt) *tls.Config {
	conf := tlsConfig(self, t)
	verifyRoute := conf.VerifyConnection
	conf.VerifyConnection = func(st tls.ConnectionState) (err error) {
		c.Certificates = st.PeerCertificates // crypto/tls rejects an empty chain
		if len(t.pins) > 0 {
			err = verifyPins(c.Certificates[0], t.pins)
		}
		if err == nil && verifyRoute != nil {
			err = verifyRoute(st)
		}
		if err == nil && t.domainPolicy != nil {
			err = c.verifyCertificates(self, t.domainPolicy)
		}
		return err
	}
	if t.clientCert != nil { // Config.Certificates would withhold it from a server that lists other CAs
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return t.clientCert, nil }
	}
	return conf
}

func tlsConfig(self *Identity, t tlsAttempt) *tls.Config {
	c := &tls.Config{ServerName: t.host, InsecureSkipVerify: true, MinVersion: tls.VersionTLS10}
	switch {
	case t.routePolicy == nexthop.TLSVerify:
		c.MinVersion = tls.VersionTLS12
		c.VerifyConnection = func(st tls.ConnectionState) error {
			return verifyRouteCertificate(st.PeerCertificates, t.host, self.Roots)
		}
	case t.domainPolicy != nil && (t.domainPolicy.Enforce || t.domainPolicy.UnusableTLSA):
		c.MinVersion = tls.VersionTLS12
	case t.requiredBy() != "":
	case t.legacy:
		// Send a short ClientHello and use RSA key exchange, which needs no signature. Some old servers support
		// only obsolete signature algorithms.
		c.MaxVersion = tls.VersionTLS12
		c.CipherSuites = []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384, tls.TLS_RSA_WITH_AES_128_CBC_SHA256,
			tls.TLS_RSA_WITH_AES_256_CBC_SHA, tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_3DES_EDE_CBC_SHA, tls.TLS_RSA_WITH_RC4_128_SHA}
	default:
		for _, s := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
			c.CipherSuites = append(c.CipherSuites, s.ID)
		}
	}
	return c
}

// verifyRouteCertificate verifies a server's certificate chain, leaf first, for TLSVerify. Unlike crypto/tls, it
// accepts the host name as the common name of a certificate without DNS names, which private CAs still issue.
func verifyRouteCertificate(chain []*x509.Certificate, name string, roots *x509.CertPool) error {
	if name == "" || len(chain) == 0 {
		return errors.New("cannot verify the server without a host name and a certificate")
	}
	opts := x509.VerifyOptions{DNSName: name, Roots: roots, Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := tlspolicy.WithCommonName(chain[0]).Verify(opts); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}
