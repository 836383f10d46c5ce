package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// ATRN is a connection that a customer opened to collect queued mail (RFC 2645), and the claim made for it.
type ATRN struct {
	Domains []mail.Domain // the requested domains; nil means all
	Row     spool.Queue   // the queue before it was claimed
	Asked   time.Time     // when the claim was requested
	Claim   spool.ClaimResult
	Conn    chan net.Conn // capacity 1; the session takes the connection from it
}

// Wants reports whether the customer requested the mail for a domain.
func (t *ATRN) Wants(d mail.Domain) bool { return t.Domains == nil || slices.Contains(t.Domains, d) }

// turnedRoute stands for the connection, as the route of what was asked for; the rest has none.
var turnedRoute = accountRoute{Route: directory.Route{Host: "the customer's ATRN connection"}}

// greet makes use of the connection. There is but one: the session ends when it is over, or was not
// good for anything. Then nothing has been tried, for the customer's own program has not reached his
// server: no attempt has failed.
func (t *ATRN) greet(ctx context.Context, s *Session) (*conn, *smtpclient.ConnectError) {
	var ref *smtpclient.ConnectError
	select {
	case c := <-t.Conn:
		var nc *smtpclient.Conn
		if nc, ref = s.client.ConnectODMR(ctx, c); ref == nil {
			return &conn{Conn: nc, cfg: s.cfg, limiter: s.client.limiter}, nil
		}
		s.status.note(func(n *notes) {
			n.remote, n.banner = ref.Remote, ref.Banner
			n.words = smtpclient.Printable(fmt.Sprintf("the customer requested delivery with ATRN, but the SMTP session with their server failed: %s", ref), spool.MaxReplyTextBytes)
		})
	default:
		ref = &smtpclient.ConnectError{Err: errors.New("the customer's ATRN connection has closed")}
	}
	s.control.halt()
	return nil, ref
}

// leaves lets what stays in the queue wait for its time, as if nobody had asked for the rest.
func (t *ATRN) leaves(f *spool.Finish) {
	if t.Row.Claim != nil || t.Row.Next <= f.Began {
		return // it was due
	}
	if f.Outcome == spool.OutcomeNothingSent {
		f.LastSeenID = math.MaxUint64
	} else if t.Domains == nil {
		return
	}
	if f.EarliestRetry == 0 || t.Row.Next < f.EarliestRetry {
		f.EarliestRetry = t.Row.Next
	}
}
