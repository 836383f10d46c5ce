package smtpclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtptrace"
)

// ConnectODMR is like Connect, but uses a connection that the customer's server opened and reversed with ATRN (RFC
// 2645).
func (c *Client) ConnectODMR(ctx context.Context, nc net.Conn) (*Conn, *ConnectError) {
	raw, tlsInfo := nc, "none: the customer's server connected without TLS"
	t, secure := nc.(*tls.Conn)
	if secure {
		raw = t.NetConn()
		st := t.ConnectionState()
		tlsInfo = tls.VersionName(st.Version) + " " + tls.CipherSuiteName(st.CipherSuite)
	}
	if c.OnConnect != nil {
		c.OnConnect()
	}
	conn := newConn(c.ConnContext, raw, c.GreetingTimeout, c.Buffers)
	conn.Trace = smtptrace.FromContext(ctx)
	conn.Trace.RecordATRN(conn.Remote.Addr())
	if c.Watchdogs != nil {
		conn.unregister = c.Watchdogs.add(conn.Watchdog)
	}
	if secure {
		conn.net, conn.Secure = linePerRecordConn{t}, true
		conn.resetBuffers()
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	cerr := conn.handshake(ctx, c.Self, tlsAttempt{routePolicy: nexthop.TLSNone})
	if !stop() && cerr == nil {
		cerr = conn.connectError(mail.Reply{}, errCanceled)
	}
	if cerr != nil {
		conn.Close()
		return nil, cerr
	}
	conn.Host, conn.LastServer, conn.TLS = conn.ServerName, true, tlsInfo
	conn.Ext.Chunking = false // fetchmail forwards only complete lines, and a BDAT chunk may end mid-line
	return conn, nil
}

// linePerRecordConn writes each line as a separate TLS record. Given a record with several lines, fetchmail
// forwards the first and then hangs.
type linePerRecordConn struct{ *tls.Conn }

func (c linePerRecordConn) Write(b []byte) (n int, err error) {
	for len(b) > 0 && err == nil {
		end := bytes.IndexByte(b, '\n') + 1
		if end == 0 {
			end = len(b)
		}
		var written int
		written, err = c.Conn.Write(b[:end])
		n, b = n+written, b[end:]
	}
	return n, err
}
