package mailbox

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-sasl"
	proxyproto "github.com/pires/go-proxyproto"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/internal/legacytls"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
)

const proxyHeaderTimeout = 5 * time.Second

// nginx puts an IPv4 address into a TCP6 header if the client and the server use different address families.
func init() { proxyproto.V1AcceptIPv4InTCP6 = true }

// Authenticator verifies login credentials. It is backed by auth.Authenticator. It returns mail.Denied for wrong
// credentials, and mail.Limit or mail.Unavailable if the client should retry later.
type Authenticator interface {
	Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error)
	Mechanisms(secure bool) []string
	Begin(ctx context.Context, mechanism string, from netip.Addr) (SASLExchange, error)

	// Validate returns mail.Denied once the credential of a login has been revoked.
	Validate(context.Context, credentials.Grant) error
	// Watch calls revoked when Validate returns mail.Denied, until stop is called.
	Watch(ctx context.Context, g credentials.Grant, revoked func(error)) (stop func())
}

// SASLExchange is one SASL authentication attempt.
type SASLExchange interface {
	sasl.Server
	// Grant returns the result of the login once Next has reported done. After an error it holds only the client.
	Grant() credentials.Grant
}

// Conn is a POP3 or IMAP client connection beneath any TLS layer. The Protocol decides when to start TLS.
type Conn struct {
	net.Conn
	Client      netip.Addr
	ImplicitTLS bool         // the connection starts with a TLS handshake
	TLS         *tls.Config  // nil if there is no certificate
	Log         *slog.Logger // includes the protocol and client address

	listener *Listener
	slot     *limit.Slot
	session  *Session // nil before login

	cancel  context.CancelCauseFunc // cancels the context of Protocol.Serve
	unwatch func()                  // stops watching the session's credential

	// The remaining fields are used to log why a client did not log in.
	receivedData  bool
	secure        bool
	diagnosis     string // what prevented the login, if known
	failureLogged bool   // a failed login has already been logged
}

// setup determines the client's address, from the PROXY header if one is required, and sets TLS and Log.
func (c *Conn) setup() error {
	svc := c.listener.service
	if c.Client = addressOf(c.RemoteAddr()); svc.settings.Load().proxies.contains(c.Client) {
		proxied := proxyproto.NewConn(c.Conn, proxyproto.SetReadHeaderTimeout(proxyHeaderTimeout), proxyproto.WithPolicy(proxyproto.REQUIRE))
		if proxied.ProxyHeader() == nil {
			return errors.New("no PROXY header; mailbox.proxies lists this address, so one is required")
		}
		c.Conn, c.Client = proxied, addressOf(proxied.RemoteAddr())
	}
	c.TLS = svc.tlsConfig
	c.Log = svc.deps.Log.With("protocol", c.listener.protocol, "client", c.Client.String())
	return nil
}

func addressOf(a net.Addr) netip.Addr {
	addrPort, _ := netip.ParseAddrPort(a.String())
	return addrPort.Addr().Unmap().WithZone("")
}

func (c *Conn) release() {
	if svc := c.listener.service; c.session != nil {
		c.unwatch()
		svc.addCount(svc.sessions, c.session.Login, -1)
	} else if reason := c.noLoginReason(); reason != "" {
		c.Log.Info("client disconnected without logging in", "why", reason)
	}
	c.slot.Release()
}

// noLoginReason returns the likely reason why the client did not log in. It returns "" if there is nothing to log,
// as for a load balancer's port check.
func (c *Conn) noLoginReason() string {
	switch {
	case c.failureLogged || c.diagnosis != "":
		return c.diagnosis
	case !c.receivedData || c.secure || c.AllowsPlaintext():
		return ""
	case c.TLS == nil:
		return "no TLS certificate is configured, and the client is not in mailbox.plaintext_auth_networks"
	}
	return "the client did not start TLS and is not in mailbox.plaintext_auth_networks; enable STARTTLS in the mail client"
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	const handshake = 22 // TLS record type
	n, err := c.Conn.Read(p)
	if !c.receivedData && n > 0 {
		if c.receivedData = true; p[0] == handshake && !c.ImplicitTLS {
			c.diagnosis = "the client used implicit TLS on a STARTTLS port; select STARTTLS in the mail client, or use the SSL/TLS port"
		}
	}
	return n, err
}

// StartTLS performs the TLS handshake, which must finish by deadline, and returns the encrypted connection.
func (c *Conn) StartTLS(ctx context.Context, deadline time.Time) (net.Conn, error) {
	t := tls.Server(c, c.TLS)
	t.SetDeadline(deadline)
	err := t.HandshakeContext(ctx)
	switch c.secure = err == nil; {
	case c.secure || ctx.Err() != nil:
	case errors.As(err, new(tls.RecordHeaderError)), !c.receivedData && errors.Is(err, os.ErrDeadlineExceeded):
		c.diagnosis = "the client did not start TLS on an implicit TLS port; select SSL/TLS in the mail client, or use the STARTTLS port"
	case legacytls.IsMismatch(err) && c.TLS.MinVersion >= tls.VersionTLS12:
		c.diagnosis = fmt.Sprintf("TLS handshake failed (%v); the client supports only outdated TLS; update it, or set mailbox.legacy_tls", err)
	case c.receivedData:
		c.diagnosis = fmt.Sprintf("TLS handshake failed (%v); check that the mail client trusts the certificate, uses a matching host name and supports TLS 1.2", err)
	}
	return t, err
}

// Service returns the Service that accepted the connection.
func (c *Conn) Service() *Service { return c.listener.service }

// AllowsPlaintext reports whether the client may log in without TLS.
func (c *Conn) AllowsPlaintext() bool {
	return c.listener.service.settings.Load().plaintext.contains(c.Client)
}

// Mechanisms returns the SASL mechanisms to offer once the client is allowed to send a password.
func (c *Conn) Mechanisms() []string { return c.listener.service.deps.Auth.Mechanisms(true) }

// LogIn authenticates the client with a name and password. A wrong password causes a one-second delay. Error texts
// are meant for the client. mail.Denied means that the login was refused; any other error is temporary.
func (c *Conn) LogIn(ctx context.Context, name, password string) (*Session, error) {
	g, err := c.listener.service.deps.Auth.Authenticate(ctx, name, password, c.Client)
	return c.finishLogin(ctx, g, err)
}

// ErrAuthCanceled means that the client canceled a SASL exchange or sent invalid base64.
var ErrAuthCanceled = errors.New("authentication canceled or invalid base64")

// SupportsMechanism reports whether a SASL mechanism is offered.
func (c *Conn) SupportsMechanism(mechanism string) bool {
	return slices.ContainsFunc(c.Mechanisms(), func(m string) bool { return strings.EqualFold(m, mechanism) })
}

// Authenticate is like LogIn but uses SASL, as specified for POP3 (RFC 5034) and IMAP (RFC 4959). encoded holds the
// initial response, if any. prompt sends a challenge and returns the client's response. Challenges and responses
// are in base64. An error from prompt is returned unchanged.
func (c *Conn) Authenticate(ctx context.Context, mechanism string, encoded []string, prompt func(challenge string) (string, error)) (*Session, error) {
	x, err := c.listener.service.deps.Auth.Begin(ctx, mechanism, c.Client)
	if err != nil {
		return nil, err
	}
	for {
		var response []byte
		switch {
		case len(encoded) == 0:
		case encoded[0] == "=":
			response = []byte{}
		default:
			if response, err = base64.StdEncoding.DecodeString(encoded[0]); err != nil { // includes "*", which cancels
				return nil, ErrAuthCanceled
			}
		}
		challenge, done, err := x.Next(response)
		if done || err != nil {
			return c.finishLogin(ctx, x.Grant(), err)
		}
		line, err := prompt(base64.StdEncoding.EncodeToString(challenge))
		if err != nil {
			return nil, err
		}
		encoded = []string{strings.TrimSpace(line)}
	}
}

// finishLogin creates a Session from the Authenticator's result. It enforces the per-account connection limit and
// watches for revocation of the credential.
func (c *Conn) finishLogin(ctx context.Context, g credentials.Grant, err error) (*Session, error) {
	client := g.Client
	if err == nil && client.Server != "" {
		return nil, mail.Fail(mail.Denied, "this username is for sending only; use the account's username and password to fetch mail")
	}
	if err != nil {
		c.failureLogged = true
		c.Log.Info("mailbox login failed", "account", string(client.Login), "why", err)
		var e *mail.Error
		// a status means a disabled account, which may be revealed
		if errors.As(err, &e) && e.Kind == mail.Denied && e.Status == (mail.Status{}) {
			err = mail.Fail(mail.Denied, "username or password is wrong")
		}
		return nil, err
	}
	svc := c.listener.service
	sess, err := svc.NewSession(client.Login, fmt.Sprintf("%s from %s", strings.ToUpper(c.listener.protocol), c.Client))
	if err != nil {
		return nil, err
	}
	sess.validate = func() error { return svc.deps.Auth.Validate(ctx, g) }
	if limit := svc.settings.Load().MaxPerAccount; svc.addCount(svc.sessions, sess.Login, 1) > limit {
		svc.addCount(svc.sessions, sess.Login, -1)
		svc.metrics.refused.WithLabelValues("account").Inc()
		return nil, mail.Failf(mail.Limit, "this account already has %d connections; close a mail client and try again", limit)
	}
	if c.session == nil {
		c.slot.MarkBusy()
	} else { // an earlier login on this connection authenticated but then failed
		c.unwatch()
		svc.addCount(svc.sessions, c.session.Login, -1)
	}
	c.session = sess
	c.unwatch = svc.deps.Auth.Watch(ctx, g, func(err error) {
		c.Log.Info("closing a connection whose credential was revoked", "account", string(client.Login), "why", err)
		c.cancel(err)
	})
	svc.metrics.logins.WithLabelValues(c.listener.protocol).Inc()
	return sess, nil
}
