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
	Domains     []mail.Domain // the requested domains; nil means all
	PrevQueue   spool.Queue   // the queue before it was claimed
	RequestedAt time.Time     // when the claim was requested
	Claim       spool.ClaimResult
	Conn        chan net.Conn // capacity 1; the session takes the connection from it
}

// Includes reports whether the customer requested the mail for a domain.
func (a *ATRN) Includes(d mail.Domain) bool { return a.Domains == nil || slices.Contains(a.Domains, d) }

// atrnRoute stands for the connection, as the route of what was asked for; the rest has none.
var atrnRoute = accountRoute{Route: directory.Route{Host: "the customer's ATRN connection"}}

// connect makes use of the connection. There is but one: the session ends when it is over, or was not
// good for anything. Then nothing has been tried, for the customer's own program has not reached his
// server: no attempt has failed.
func (a *ATRN) connect(ctx context.Context, s *Session) (*conn, *smtpclient.ConnectError) {
	var connErr *smtpclient.ConnectError
	select {
	case c := <-a.Conn:
		var nc *smtpclient.Conn
		if nc, connErr = s.client.ConnectODMR(ctx, c); connErr == nil {
			return &conn{Conn: nc, cfg: s.cfg, limiter: s.client.limiter}, nil
		}
		s.status.update(func(n *progress) {
			n.remote, n.banner = connErr.Remote, connErr.Banner
			n.reason = smtpclient.Printable(fmt.Sprintf("the customer requested delivery with ATRN, but the SMTP session with their server failed: %s", connErr), spool.MaxReplyTextBytes)
		})
	default:
		connErr = &smtpclient.ConnectError{Err: errors.New("the customer's ATRN connection has closed")}
	}
	s.control.halt()
	return nil, connErr
}

// preserveSchedule lets what stays in the queue wait for its time, as if nobody had asked for the rest.
func (a *ATRN) preserveSchedule(f *spool.Finish) {
	if a.PrevQueue.Claim != nil || a.PrevQueue.Next <= f.Began {
		return // it was due
	}
	if f.Outcome == spool.OutcomeNothingSent {
		f.LastSeenID = math.MaxUint64
	} else if a.Domains == nil {
		return
	}
	if f.EarliestRetry == 0 || a.PrevQueue.Next < f.EarliestRetry {
		f.EarliestRetry = a.PrevQueue.Next
	}
}
