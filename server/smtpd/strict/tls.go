package strict

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"bsmtpd/mail"
)

// startTLS secures the connection. Nothing that was said before counts after it
// (RFC 3207 section 4.2): go-smtp forgets it at the EHLO that must follow.
func (c *Conn) startTLS(arg []byte) error {
	switch {
	case c.cfg.TLS == nil:
		c.answer(fault(Syntax, 502, status551, "STARTTLS not available"))
		return nil
	case len(arg) > 0:
		c.answer(fault(Syntax, 501, status554, "STARTTLS takes no argument"))
		return nil
	case c.secured != nil:
		c.answer(badSequence("TLS already active"))
		return nil
	case len(c.pending()) > 0:
		// Octets that came before the handshake are not protected by it: who
		// sat in between may have put them there.
		return fault(Handshake, 554, status551, "improper command pipelining after STARTTLS").hangUp()
	}
	c.out = appendReply(c.out, mail.Reply{Code: 220, Status: status200, Text: "ready to start TLS"})
	err := c.flush()
	if err != nil {
		return err
	}
	return c.handshake()
}

func (c *Conn) handshake() error {
	by := c.deadline(time.Now())
	c.raw.SetDeadline(by)
	c.readBy, c.writeBy = by, by
	t := tls.Server(c.raw, c.cfg.TLS)
	err := t.HandshakeContext(context.Background())
	c.watch.Handshake(err)
	if err != nil {
		c.tap.Note("TLS handshake failed: " + err.Error())
		return err
	}
	state := t.ConnectionState()
	if c.tap.IsTracing() {
		c.tap.Note(tls.VersionName(state.Version) + " " + tls.CipherSuiteName(state.CipherSuite))
	}
	c.conn, c.secured, c.greeted = t, &state, false
	return nil
}

// Secure begins the connection with TLS, before go-smtp may greet (RFC 8314 section 3.3). After an
// error, Close it.
func (c *Conn) Secure() error {
	if c.cfg.TLS == nil {
		return errors.New("no certificate configured")
	}
	if n := len(c.pending()); n > 0 { // a PROXY header was read too far
		c.raw = &prefixed{Conn: c.raw, first: append([]byte(nil), c.pending()...)}
		c.use(n)
	}
	return c.handshake()
}

// prefixed is a connection of which the first octets were read before.
type prefixed struct {
	net.Conn
	first []byte
}

// CloseWrite lets the other side read to the end; see wire.close.
func (p *prefixed) CloseWrite() error {
	if half, ok := p.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

func (p *prefixed) Read(b []byte) (int, error) {
	if len(p.first) == 0 {
		return p.Conn.Read(b)
	}
	n := copy(b, p.first)
	p.first = p.first[n:]
	return n, nil
}
