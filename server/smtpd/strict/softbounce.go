package strict

import "bsmtpd/mail"

// SetSoftBounce installs a function that reports whether the client's mail must be deferred instead of rejected, like
// soft_bounce in Postfix. While it returns true, the replies to MAIL, RCPT and message data pass through SoftBounce.
// EHLO then names no size limit, because a client bounces a larger message without offering it (RFC 1870 section 6).
func (c *Conn) SetSoftBounce(enabled func() bool) { c.softBounce = enabled }

func (c *Conn) isSoftBounce() bool { return c.softBounce != nil && c.softBounce() }

// mustSoften reports whether a reply code must be made temporary for the current command.
func (c *Conn) mustSoften(code int) bool {
	switch c.verb {
	case "MAIL", "RCPT", "DATA", "BDAT", "": // the verb of an invalid line is unknown
		return code >= 500 && c.isSoftBounce()
	}
	return false
}

// SoftBounce returns the 4xx equivalent of a permanent reply, with the same text. It returns other replies unchanged.
func SoftBounce(r mail.Reply) mail.Reply {
	switch {
	case r.Code < 500:
		return r
	case r.Code == 550 || r.Code == 552:
		r.Code -= 100
	default:
		r.Code = 451
	}
	if r.Status != (mail.Status{}) {
		r.Status[0] = 4
	}
	return r
}
