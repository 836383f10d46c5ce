package session

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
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

	hasOtherRoutes bool        // the session found mail that ATRN never delivers
	isOver         atomic.Bool // the connection's results are recorded, so its mail has its usual routes again
}

// Matcher returns a function that reports whether a message in the account's queue has a requested recipient. After
// an error it reports true, and leaves the error to the session.
func (a *ATRN) Matcher(dir Directory, login mail.Login) func(*spool.Message) bool {
	routes, err := newRouteCache(dir, login)
	return func(m *spool.Message) bool {
		return err != nil || slices.ContainsFunc(m.To, func(r spool.Recipient) bool {
			route, err := routes.lookup(r.Address, m.Arrived)
			return err != nil || a.includes(dir, r.Address, route)
		})
	}
}

// includes reports whether the customer requested the mail for a recipient's domain, or for the parent that accepts
// its mail. An address with a route or mailbox of its own is not on the customer's server.
func (a *ATRN) includes(dir Directory, to mail.Address, route accountRoute) bool {
	d := to.Domain()
	if route.ofAddress || route.inMailbox {
		return false
	}
	if a.Domains == nil || slices.Contains(a.Domains, d) {
		return true
	}
	hosted, _ := dir.DomainFor(d) // after an error the mail stays queued
	return hosted != nil && slices.Contains(a.Domains, hosted.Name)
}

// atrnRoute is the placeholder route for the domains that were requested with ATRN.
var atrnRoute = accountRoute{Host: "the customer's ATRN connection"}

func (k *routeKey) isATRN() bool { return k.route == atrnRoute }

// usesATRN reports whether the session has an ATRN connection that has not ended.
func (r *routing) usesATRN() bool { return r.atrn != nil && !r.atrn.isOver.Load() }

// awaitsATRN reports whether a route must wait for the ATRN connection. That has some of the route's mail, so an attempt
// could not schedule the route.
func (r *routing) awaitsATRN(route accountRoute) bool {
	if !r.usesATRN() {
		return false
	}
	return slices.ContainsFunc(r.atrn.Domains, func(name mail.Domain) bool {
		d, err := r.dir.DomainFor(name)
		return err != nil || route == routeOf(r.routes.account, d, nil)
	})
}

// servesOtherRoutes reports whether an ATRN session also delivers on the account's other routes, which needs their
// schedules.
func (s *Session) servesOtherRoutes() bool {
	split, _ := s.State.Split(s.queue) // after an error, they wait for the next session
	return split.IsSplit()
}

// connectATRN starts an SMTP session on the customer's ATRN connection. If the handshake fails, it halts the attempt. That
// is no failed delivery attempt: the customer's ATRN client could not reach their own server.
func (e *env) connectATRN(ctx context.Context) (*conn, *smtpclient.ConnectError) {
	c, connErr := e.client.ConnectODMR(ctx, <-e.ATRN.Conn)
	if connErr == nil {
		return &conn{Conn: c}, nil
	}
	e.post(func(a *attempt) {
		n := &a.progress
		n.remote, n.banner = connErr.Remote, connErr.Banner
		reason := fmt.Sprintf("the customer requested delivery with ATRN, but the SMTP session with their server failed: %s", connErr)
		n.reason = smtpclient.Printable(reason, spool.MaxReplyTextBytes)
		n.fault = fault.Info{Cause: fault.Other}
		if info := connErr.Fault(); connErr.Reply.Code == 0 && !info.Cause.NeedsRepair() { // it says nothing about the route
			n.fault = info
		}
	})
	e.control.haltAttempt()
	return nil, connErr
}

// closeIfUnused closes the connection unless an attempt has taken it.
func (a *ATRN) closeIfUnused() {
	select {
	case c := <-a.Conn:
		c.Close()
	default:
	}
}

// preserveSchedule adjusts f so that mail left in the queue keeps the retry time that it had before the ATRN
// request.
func (a *ATRN) preserveSchedule(f *spool.Finish) {
	if a.PrevQueue.Claim != nil || a.PrevQueue.Next <= f.Began {
		return // the queue was already due
	}
	switch {
	case a.hasOtherRoutes:
	case f.Outcome == spool.OutcomeNothingSent:
		f.LastSeenID = math.MaxUint64
	case a.Domains == nil:
		return
	}
	if f.EarliestRetry == 0 || a.PrevQueue.Next < f.EarliestRetry {
		f.EarliestRetry = a.PrevQueue.Next
	}
}
