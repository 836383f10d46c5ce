package simtest

import (
	"bufio"
	"crypto/tls"
)

// tlsExtensions returns the lines about TLS in the server's EHLO reply, each after a newline.
func (d *dialogue) tlsExtensions(m Manner) string {
	switch _, secure := d.c.(*tls.Conn); {
	case !secure && m.TLS != nil:
		return "\n250-STARTTLS"
	case secure && m.RequireTLS:
		return "\n250-REQUIRETLS"
	}
	return ""
}

// startTLS answers STARTTLS (RFC 3207). The handshake happens at the next read.
func (d *dialogue) startTLS() error {
	conf := d.s.ways().TLS
	if conf == nil {
		return d.say("502 5.5.1 STARTTLS is not offered")
	}
	err := d.say("220 2.0.0 ready")
	d.c = tls.Server(d.c, conf)
	d.r = bufio.NewReader(d.c)
	return err
}
