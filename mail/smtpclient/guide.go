package smtpclient

import (
	"context"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// Guide knows how domains in the world want their mail to travel; resolver.Book does.
type Guide interface {
	// Way says it for one server. After an error no mail goes there now.
	Way(context.Context, tlspolicy.Server) (tlspolicy.Way, error)
	// Saw is told how each connection began. It must not wait.
	Saw(tlspolicy.Seen)
}

// check looks at the certificates of a finished handshake. An error ends it.
func (c *Conn) check(self *Self, w *tlspolicy.Way) error {
	if c.Fault = w.Check(c.Certificates, self.Roots, time.Now()); c.Fault != nil && w.Must {
		return c.Fault
	}
	return nil
}

// unfit returns why the connection does not meet the requirements of REQUIRETLS, or "" if it does.
func (c *Conn) unfit(self *Self) string {
	switch {
	case c.way == nil || !c.way.Known:
		return "its host name is not validated by DNSSEC or an MTA-STS policy"
	case !c.Secure:
		return "it does not support TLS"
	case !c.Ext.RequireTLS:
		return "it does not support REQUIRETLS"
	case c.way.Kind == tlspolicy.ByKeys && len(c.way.Keys) > 0 && c.Fault == nil:
		return ""
	}
	if f := tlspolicy.Trusted(c.Certificates, c.way.Server, self.Roots, time.Now()); f != nil {
		return f.Text
	}
	return ""
}

// saw tells the guide how the attempts at one address have ended.
func (c *Client) saw(t Target, h server, conn *Conn, ref *Refusal) {
	again := ref != nil && (ref.noTLS || ref.oldTLS)
	if h.way == nil || again || ref != nil && !ref.Unsafe {
		return
	}
	c.Guide.Saw(tlspolicy.Seen{Way: h.way, Server: h.found, Remote: conn.Remote, Local: localAddr(conn.raw), Greets: conn.Name,
		Fault: conn.Fault, Clear: ref == nil && !conn.Secure, Quiet: t.Quiet})
}
