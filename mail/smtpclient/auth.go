package smtpclient

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Credentials are the user name and password for SMTP AUTH (RFC 4954). They are sent over any connection that meets
// the target's TLS policy, so the caller must choose that policy with care.
type Credentials struct{ User, Password string }

// maxCommandBytes is the length of the longest command, without CRLF (RFC 5321 section 4.5.3.1.4).
const maxCommandBytes = 510

// authenticate logs in with PLAIN (RFC 4616) or, if the server lacks it, with LOGIN.
func (c *Conn) authenticate(cred *Credentials) *ConnectError {
	if cred.Password == "" {
		err := fmt.Errorf("cannot log in to %s: the route has a user name but no password", c.Host)
		return c.connectError(mail.Reply{}, fault.Wrap(fault.NoPassword, err))
	}
	encode := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	plain := encode("\x00" + cred.User + "\x00" + cred.Password)
	c.redactor = newRedactor(cred.Password, strings.TrimRight(encode(cred.Password), "="), strings.TrimRight(plain, "="))
	var lines []string
	switch offered := strings.Fields(c.Ext.Auth); {
	case slices.Contains(offered, "PLAIN") && len("AUTH PLAIN ")+len(plain) <= maxCommandBytes:
		lines = []string{"AUTH PLAIN " + plain}
	case slices.Contains(offered, "PLAIN"): // too long for an initial response (RFC 4954 section 4)
		lines = []string{"AUTH PLAIN", plain}
	case slices.Contains(offered, "LOGIN"):
		lines = []string{"AUTH LOGIN", encode(cred.User), encode(cred.Password)}
	default:
		err := fmt.Errorf("cannot log in to %s: the server offers neither AUTH PLAIN nor AUTH LOGIN", c.Host)
		return c.connectError(mail.Reply{}, fault.Wrap(fault.NoAuth, err))
	}
	for i, line := range lines {
		resp, err := c.secretCommand(line, i > 0)
		switch {
		case err != nil:
			return c.connectError(mail.Reply{}, err)
		case resp.Code == 235:
			c.redactor.loggedIn = true
			return nil
		case resp.Temporary():
			return c.refusalError(resp.Reply, fault.LoginDeferred, "login refused")
		case resp.Code >= 500:
			return c.refusalError(resp.Reply, fault.LoginRefused, "login refused")
		case resp.Code != 334:
			return c.connectError(mail.Reply{}, &ProtocolError{fmt.Sprintf("the server replied to AUTH with code %d", resp.Code)})
		}
	}
	return c.connectError(mail.Reply{}, &ProtocolError{"the server sent an unexpected AUTH challenge"})
}

// secretCommand is like Command, but keeps the credentials out of the trace. isResponse means that line answers a
// challenge.
func (c *Conn) secretCommand(line string, isResponse bool) (Response, error) {
	shown := "[redacted]"
	if words := strings.Fields(line); !isResponse {
		if shown = line; len(words) > 2 {
			shown = words[0] + " " + words[1] + " [redacted]"
		}
	}
	c.Trace.CommandSent(shown)
	c.W.WriteString(line + "\r\n")
	if err := c.W.Flush(); err != nil {
		return Response{}, c.DescribeError(err)
	}
	return c.ReadResponse()
}
