package smtpclient

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/mail/tlspolicy"
)

// TLSPolicy says what is done about TLS. The words are those of a route.
type TLSPolicy string

// The policies. The zero value is TLSOpportunistic.
const (
	TLSOpportunistic TLSPolicy = ""        // STARTTLS when offered, any certificate
	TLSNone          TLSPolicy = "none"    // never STARTTLS
	TLSRequire       TLSPolicy = "require" // STARTTLS or no mail, any certificate
	TLSVerify        TLSPolicy = "verify"  // STARTTLS with a valid certificate for the host, or no mail
)

// tlsChoice is a policy, and what came of it so far.
type tlsChoice struct {
	policy TLSPolicy
	way    *tlspolicy.Way // to a server in the world; nil: policy alone counts
	host   string         // whose certificate it must be, for TLSVerify
	old    bool           // a handshake failed before: offer what servers of 2008 know
	broken error          // why it goes without; nil: it does not
}

func newChoice(policy TLSPolicy, h server) tlsChoice {
	t := tlsChoice{policy: policy, way: h.way, host: h.name}
	if w := h.way; w != nil {
		t.host = w.Server
		if w.Clear != "" && !w.Strict() {
			t.broken = &tlspolicy.Fault{Result: tlspolicy.Failure, Text: w.Clear}
		}
	}
	return t
}

// must gives who forbids clear text; "": nobody.
func (t *tlsChoice) must() string {
	switch {
	case t.way != nil && t.way.Strict():
		return t.way.Wants()
	case t.policy == TLSRequire, t.policy == TLSVerify:
		return fmt.Sprintf("the route's TLS policy is %q", t.policy)
	}
	return ""
}

// encrypt obeys the TLS policy (RFC 3207). Encryption without a known certificate, or an
// old one, is better than none, so the opportunistic policy takes what there is.
func (c *Conn) encrypt(ctx context.Context, self *Self, t tlsChoice) *Refusal {
	switch {
	case t.policy == TLSNone:
		return c.clear("TLS is disabled")
	case t.broken != nil:
		errors.As(t.broken, &c.Fault)
		return c.clear(t.broken.Error())
	case !c.Ext.StartTLS:
		return c.without(t, mail.Reply{}, "the server does not offer STARTTLS")
	}
	a, err := c.Ask("STARTTLS")
	switch {
	case err != nil:
		return c.unencrypted(t, err)
	case !a.Positive():
		return c.without(t, a.Reply, "the server rejected STARTTLS: "+a.String())
	case c.r.Buffered() > 0:
		return c.unencrypted(t, &Nonsense{"the server sent extra data after its STARTTLS reply"})
	}
	tc := tls.Client(c.raw, c.tlsConfig(self, t))
	if err := tc.HandshakeContext(ctx); err != nil {
		r := c.unencrypted(t, fmt.Errorf("TLS: %w", c.Explain(err)))
		r.oldTLS = t.must() == "" && !t.old
		return r
	}
	c.net, c.Secure = tc, true
	st := tc.ConnectionState()
	c.TLS = tls.VersionName(st.Version) + " " + tls.CipherSuiteName(st.CipherSuite)
	c.Tap.Note(c.TLS)
	c.buffer()
	c.Watch.kick()
	r := c.hello(self, "") // RFC 3207 section 4.2: forget all, say EHLO again
	if r != nil && r.Reply.Code == 0 && !r.Loop {
		// In TLS 1.3 the client is done first: a server that does not like the handshake, for it wants
		// a certificate of ours, says so only now.
		return c.unencrypted(t, fmt.Errorf("TLS: %w", r.Err))
	}
	return r
}

// without is what becomes of a connection whose server does not know TLS.
func (c *Conn) without(t tlsChoice, said mail.Reply, why string) *Refusal {
	c.Fault = &tlspolicy.Fault{Result: tlspolicy.NoStartTLS, Text: why}
	if must := t.must(); must != "" {
		r := c.refuse(mail.Reply{}, fmt.Errorf("%s: %s, and %s", c.Host, why, must))
		if t.way == nil {
			r.Reply = said
		}
		r.Unsafe = t.way != nil
		return r
	}
	return c.clear(why)
}

// clear goes on without TLS.
func (c *Conn) clear(why string) *Refusal {
	c.TLS = "none: " + why
	return nil
}

// unencrypted asks for a new connection without TLS, where that is allowed.
func (c *Conn) unencrypted(t tlsChoice, err error) *Refusal {
	if c.Fault == nil {
		c.Fault = &tlspolicy.Fault{Result: tlspolicy.Failure, Text: err.Error()}
	}
	c.Tap.Note(err.Error())
	must := t.must()
	if t.way != nil && must != "" {
		err = fmt.Errorf("%s: %w, and %s", c.Host, c.Fault, must)
	}
	r := c.refuse(mail.Reply{}, err)
	r.noTLS, r.Unsafe = must == "", t.way != nil && must != ""
	return r
}

// tlsConfig is that of the policy, or of a server in the world. Its certificate is looked at here in
// any case, for the domain may want to hear what is wrong with it.
func (c *Conn) tlsConfig(self *Self, t tlsChoice) *tls.Config {
	conf := tlsConfig(self, t)
	if t.way != nil {
		conf.VerifyConnection = func(st tls.ConnectionState) error {
			c.Certificates = st.PeerCertificates
			return c.check(self, t.way)
		}
	}
	return conf
}

func tlsConfig(self *Self, t tlsChoice) *tls.Config {
	c := &tls.Config{ServerName: t.host, InsecureSkipVerify: true, MinVersion: tls.VersionTLS10}
	switch {
	case t.policy == TLSVerify:
		return &tls.Config{ServerName: t.host, RootCAs: self.Roots, MinVersion: tls.VersionTLS12}
	case t.way != nil && t.way.Must:
		c.MinVersion = tls.VersionTLS12
	case t.must() != "":
	case t.old:
		// A short hello, and no signatures: some know only those that nobody makes now.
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
