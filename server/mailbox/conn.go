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
	"bsmtpd/host"
	"bsmtpd/mail"
)

const proxyWait = 5 * time.Second

// SignIn finds out who it is that gives a name and a password; auth.Authenticator does. Its errors: mail.Denied
// for a wrong one, Limit and Unavailable where he has to come again.
type SignIn interface {
	Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error)
	Mechanisms(secure bool) []string
	Begin(ctx context.Context, mechanism string, from netip.Addr) (Exchange, error)

	// Validate returns mail.Denied once the credential of a login has been revoked.
	Validate(context.Context, credentials.Grant) error
	// Watch calls revoked when Validate returns mail.Denied, until stop is called.
	Watch(ctx context.Context, g credentials.Grant, revoked func(error)) (stop func())
}

// Exchange is one attempt to sign in by SASL.
type Exchange interface {
	sasl.Server
	// Grant is the result of the login, once Next was done. After an error it holds only the client.
	Grant() credentials.Grant
}

// Conn is a client's connection, below TLS: the protocol says when that begins.
type Conn struct {
	net.Conn
	Client   netip.Addr
	TLSFirst bool         // it begins with TLS
	TLS      *tls.Config  // nil: there is no certificate
	Log      *slog.Logger // knows protocol and client

	door  *Door
	place *host.ConnSlot
	visit *Visit // nil: nobody has logged in

	cancel  context.CancelCauseFunc // ends the context of Protocol.Serve
	unwatch func()                  // stops watching the credential of visit

	// For the log of a client that does not come so far.
	spoke  bool
	secure bool
	stuck  string // what has kept him, where that is known
	told   bool   // a refused login has a line of its own
}

// begin finds out who is there.
func (c *Conn) begin() error {
	d := c.door.desk
	if c.Client = addressOf(c.RemoteAddr()); d.set.Load().proxies.contain(c.Client) {
		told := proxyproto.NewConn(c.Conn, proxyproto.SetReadHeaderTimeout(proxyWait), proxyproto.WithPolicy(proxyproto.REQUIRE))
		if told.ProxyHeader() == nil {
			return errors.New("no PROXY header; mailbox.proxies lists this address, so one is required")
		}
		c.Conn, c.Client = told, addressOf(told.RemoteAddr())
	}
	if d.certs != nil {
		c.TLS = d.certs.Config()
	}
	c.Log = d.deps.Log.With("protocol", c.door.name, "client", c.Client.String())
	return nil
}

func addressOf(a net.Addr) netip.Addr {
	at, _ := netip.ParseAddrPort(a.String())
	return at.Addr().Unmap().WithZone("")
}

func (c *Conn) leave() {
	if d := c.door.desk; c.visit != nil {
		c.unwatch()
		d.count(d.visits, c.visit.Login, -1)
	} else if why := c.whyNot(); why != "" {
		c.Log.Info("client disconnected without logging in", "why", why)
	}
	c.place.Release()
}

// whyNot is empty for who only looks whether the port is open, as load balancers do.
func (c *Conn) whyNot() string {
	switch {
	case c.told || c.stuck != "":
		return c.stuck
	case !c.spoke || c.secure || c.Trusted():
		return ""
	case c.TLS == nil:
		return "no TLS certificate is configured, and the client is not in mailbox.clear_from"
	}
	return "the client did not start TLS and is not in mailbox.clear_from; enable STARTTLS in the mail client"
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	const handshake = 22 // the first byte of TLS
	n, err := c.Conn.Read(p)
	if !c.spoke && n > 0 {
		if c.spoke = true; p[0] == handshake && !c.TLSFirst {
			c.stuck = "the client used implicit TLS on a STARTTLS port; select STARTTLS in the mail client, or use the SSL/TLS port"
		}
	}
	return n, err
}

// Secure begins TLS, which has until a time for that, and gives the connection over it.
func (c *Conn) Secure(ctx context.Context, until time.Time) (net.Conn, error) {
	t := tls.Server(c, c.TLS)
	t.SetDeadline(until)
	err := t.HandshakeContext(ctx)
	switch c.secure = err == nil; {
	case c.secure || ctx.Err() != nil:
	case errors.As(err, new(tls.RecordHeaderError)), !c.spoke && errors.Is(err, os.ErrDeadlineExceeded):
		c.stuck = "the client did not start TLS on an implicit TLS port; select SSL/TLS in the mail client, or use the STARTTLS port"
	case c.spoke:
		c.stuck = fmt.Sprintf("TLS handshake failed (%v); check that the mail client trusts the certificate, uses a matching host name and supports TLS 1.2", err)
	}
	return t, err
}

// Desk is that at whose door the connection has come.
func (c *Conn) Desk() *Desk { return c.door.desk }

// Trusted reports whether a password may come over this connection without TLS.
func (c *Conn) Trusted() bool { return c.door.desk.set.Load().clear.contain(c.Client) }

// Mechanisms are those of SASL, for a connection over which a password may come.
func (c *Conn) Mechanisms() []string { return c.door.desk.deps.SignIn.Mechanisms(true) }

// LogIn lets in who knows an account's password. A wrong one takes a second. Its errors are in words for
// the client: mail.Denied if he is not let in, any other if he is to come again.
func (c *Conn) LogIn(ctx context.Context, name, password string) (*Visit, error) {
	g, err := c.door.desk.deps.SignIn.Authenticate(ctx, name, password, c.Client)
	return c.enter(ctx, g, err)
}

// ErrGivenUp is of a client that ends a login by SASL, or says what is no response.
var ErrGivenUp = errors.New("authentication canceled or invalid base64")

// Offers reports whether a mechanism of SASL is offered.
func (c *Conn) Offers(mechanism string) bool {
	return slices.ContainsFunc(c.Mechanisms(), func(m string) bool { return strings.EqualFold(m, mechanism) })
}

// Authenticate is LogIn by SASL, as POP3 (RFC 5034) and IMAP (RFC 4959) have it. said is the initial response, if there
// is one; ask sends a challenge and gives the line that comes back. Both are in base64. An error of ask is passed on.
func (c *Conn) Authenticate(ctx context.Context, mechanism string, said []string, ask func(challenge string) (string, error)) (*Visit, error) {
	x, err := c.door.desk.deps.SignIn.Begin(ctx, mechanism, c.Client)
	if err != nil {
		return nil, err
	}
	for {
		var response []byte
		switch {
		case len(said) == 0:
		case said[0] == "=":
			response = []byte{}
		default:
			if response, err = base64.StdEncoding.DecodeString(said[0]); err != nil { // as "*" is not
				return nil, ErrGivenUp
			}
		}
		challenge, done, err := x.Next(response)
		if done || err != nil {
			return c.enter(ctx, x.Grant(), err)
		}
		line, err := ask(base64.StdEncoding.EncodeToString(challenge))
		if err != nil {
			return nil, err
		}
		said = []string{strings.TrimSpace(line)}
	}
}

// enter makes a visit of what the desk has said.
func (c *Conn) enter(ctx context.Context, g credentials.Grant, err error) (*Visit, error) {
	who := g.Client
	if err == nil && who.Server != "" {
		return nil, mail.Fail(mail.Denied, "this username is for sending only; use the account's username and password to fetch mail")
	}
	if err != nil {
		c.told = true
		c.Log.Info("mailbox login failed", "account", string(who.Login), "why", err)
		var e *mail.Error
		if errors.As(err, &e) && e.Kind == mail.Denied && e.Status == (mail.Status{}) { // else the account is closed, and he may hear it
			err = mail.Fail(mail.Denied, "username or password is wrong")
		}
		return nil, err
	}
	d := c.door.desk
	v, err := d.Visit(who.Login, fmt.Sprintf("%s from %s", strings.ToUpper(c.door.name), c.Client))
	if err != nil {
		return nil, err
	}
	v.validate = func() error { return d.deps.SignIn.Validate(ctx, g) }
	if most := d.set.Load().MaxPerAccount; d.count(d.visits, v.Login, 1) > most {
		d.count(d.visits, v.Login, -1)
		d.m.refused.WithLabelValues("account").Inc()
		return nil, mail.Fail(mail.Limit, fmt.Sprintf("this account already has %d connections; close a mail client and try again", most))
	}
	if c.visit == nil {
		c.place.MarkBusy()
	} else { // his last try has come so far, and no further
		c.unwatch()
		d.count(d.visits, c.visit.Login, -1)
	}
	c.visit = v
	c.unwatch = d.deps.SignIn.Watch(ctx, g, func(err error) {
		c.Log.Info("closing a connection whose credential was revoked", "account", string(who.Login), "why", err)
		c.cancel(err)
	})
	d.m.logins.WithLabelValues(c.door.name).Inc()
	return v, nil
}
