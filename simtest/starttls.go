package simtest

import (
	"bufio"
	"crypto/tls"
)

// tlsExtensions returns the lines about TLS in the server's EHLO reply, each after a newline.
func (sess *serverSession) tlsExtensions(behavior Behavior) string {
	switch _, secure := sess.conn.(*tls.Conn); {
	case !secure && behavior.TLS != nil:
		return "\n250-STARTTLS"
	case secure && behavior.RequireTLS:
		return "\n250-REQUIRETLS"
	}
	return ""
}

// startTLS answers STARTTLS (RFC 3207). The handshake happens at the next read.
func (sess *serverSession) startTLS() error {
	conf := sess.server.currentBehavior().TLS
	if conf == nil {
		return sess.writeReply("502 5.5.1 STARTTLS is not offered")
	}
	err := sess.writeReply("220 2.0.0 ready")
	sess.conn = tls.Server(sess.conn, conf)
	sess.r = bufio.NewReader(sess.conn)
	return err
}
