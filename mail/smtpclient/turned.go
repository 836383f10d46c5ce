package smtpclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"

	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
)

// Greet is Connect for a connection that the server has made itself (ATRN, RFC 2645).
func (c *Client) Greet(ctx context.Context, nc net.Conn) (*Conn, *Refusal) {
	raw, kind := nc, "none: the customer's server connected without TLS"
	t, secure := nc.(*tls.Conn)
	if secure {
		raw = t.NetConn()
		st := t.ConnectionState()
		kind = tls.VersionName(st.Version) + " " + tls.CipherSuiteName(st.CipherSuite)
	}
	if c.Connected != nil {
		c.Connected()
	}
	conn := newConn(c.Life, raw, c.GreetingTimeout)
	conn.Tap = smtptrace.From(ctx)
	conn.Tap.Meets(conn.Remote.Addr())
	if c.Watches != nil {
		conn.leave = c.Watches.add(conn.Watch)
	}
	if secure {
		conn.net, conn.Secure = lines{t}, true
		conn.buffer()
	}
	stopped := context.AfterFunc(ctx, func() { raw.Close() })
	ref := conn.greet(ctx, c.Self, tlsChoice{policy: TLSNone})
	if !stopped() && ref == nil {
		ref = conn.refuse(mail.Reply{}, errStopped)
	}
	if ref != nil {
		conn.Close()
		return nil, ref
	}
	conn.Host, conn.Last, conn.TLS = conn.Name, true, kind
	conn.Ext.Chunking = false // fetchmail passes on whole lines, and the last octets may be none
	return conn, nil
}

// lines writes each line as a TLS record of its own: of one that holds several, fetchmail passes on
// the first, and waits.
type lines struct{ *tls.Conn }

func (l lines) Write(b []byte) (n int, err error) {
	for len(b) > 0 && err == nil {
		end := bytes.IndexByte(b, '\n') + 1
		if end == 0 {
			end = len(b)
		}
		var wrote int
		wrote, err = l.Conn.Write(b[:end])
		n, b = n+wrote, b[end:]
	}
	return n, err
}
