package delivery

import (
	"context"
	"net"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// With ATRN (RFC 2645), a customer whose server is unreachable opens the connection. The node that receives it
// claims the queue directly, bypassing the agenda, and runs an ordinary session over that connection.

const (
	takeOverTimeout      = 15 * time.Second      // how long to wait for the queue's current session to end
	takeOverPollInterval = 50 * time.Millisecond // how often to check whether it has ended
	maxATRNScan          = 10_000                // messages searched for a requested domain
)

// atrnRequest is a request for a session over an ATRN connection.
type atrnRequest struct {
	session.ATRN
	queue spool.QueueName
	done  chan struct{} // closed when the session ends
}

// ClaimATRN claims an account's queue for an ATRN request. domains lists the requested domains; nil means all. The
// caller must call the returned function, which delivers the mail over the connection.
//
// Errors are of type *mail.Error. The kind is NotFound if no mail is queued, Conflict if the queue is in use or on
// hold, or Unavailable.
func (sch *Scheduler) ClaimATRN(ctx context.Context, login mail.Login, domains []mail.Domain) (func(c net.Conn, stop <-chan struct{}), error) {
	req := &atrnRequest{queue: spool.AccountQueue(login), Domains: domains, Conn: make(chan net.Conn, 1), done: make(chan struct{})}
	if !sch.Capacity().Accepting {
		return nil, mail.Fail(mail.Unavailable, "delivery is currently unavailable on this node")
	}
	found, err := sch.hasRequestedMail(req)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, mail.Fail(mail.NotFound, "no mail queued")
	}
	if req.PrevQueue, _, err = sch.State.Queue(req.queue); err != nil {
		return nil, err
	}
	if err := sch.takeOver(ctx, req); err != nil {
		return nil, err
	}
	return func(c net.Conn, stop <-chan struct{}) { sch.serveATRN(req, c, stop) }, nil
}

// hasRequestedMail reports whether the queue has mail for a requested domain. After maxATRNScan messages, it
// assumes that it does.
func (sch *Scheduler) hasRequestedMail(req *atrnRequest) (found bool, err error) {
	scanned, matches := 0, req.Matcher(sch.Directory, req.queue.Login())
	for m := range sch.State.Messages(req.queue, 0, &err) {
		if scanned++; scanned > maxATRNScan || matches(&m) {
			return true, nil
		}
	}
	if mail.KindOf(err) == mail.Broken {
		return true, nil // the session will set the damaged record aside
	}
	return false, err
}

// takeOver claims the queue. A session that holds the claim is asked to stop and is given takeOverTimeout to do so.
func (sch *Scheduler) takeOver(ctx context.Context, req *atrnRequest) error {
	waitCtx, cancel := context.WithTimeout(ctx, takeOverTimeout)
	defer cancel()
	for reservedUntil := mail.Time(0); ; {
		req.RequestedAt = time.Now()
		sch.atrnClaims.Store(req, nil)
		res, err := propose(context.WithoutCancel(ctx), sch.Spool, spool.TakeOver{Queue: req.queue, Node: sch.Self.Node, TTL: sch.conf.Load().ClaimTTL, ReservedUntil: reservedUntil})
		if err != nil || res.Denial != spool.Granted {
			sch.atrnClaims.Delete(req)
		}
		if err != nil {
			return err
		}
		switch res.Denial {
		case spool.Granted:
			req.Claim = res
			return nil
		case spool.Held:
			return mail.Fail(mail.Conflict, "the provider has put delivery on hold; try again later")
		case spool.AlreadyClaimed:
			reservedUntil = res.Until
		default:
			return mail.Fail(mail.NotFound, "no mail queued")
		}
		for busy := true; busy; busy = sch.activeClaim(req.queue) != nil {
			if host.Sleep(waitCtx, takeOverPollInterval) != nil {
				return mail.Fail(mail.Conflict, "your mail is being delivered on another connection; try again in a minute")
			}
		}
	}
}

// serveATRN runs a session over c and waits for it to end. If no session can be started, it releases the claim.
func (sch *Scheduler) serveATRN(req *atrnRequest, c net.Conn, stop <-chan struct{}) {
	defer c.Close()
	defer sch.atrnClaims.Delete(req)
	req.Conn <- c
	for deadline := time.Now().Add(takeOverTimeout); time.Now().Before(deadline); time.Sleep(takeOverPollInterval) {
		accepted := false
		if sch.call(context.Background(), func(ctx context.Context) { accepted = sch.handleATRN(ctx, req, stop) }) != nil {
			break
		}
		if accepted {
			<-req.done
			return
		}
	}
	reason := "the node could not deliver over the ATRN connection"
	if err := sch.releaseClaim(context.Background(), req.queue, spool.ActiveClaim{Session: req.Claim.Session, Since: sch.Now(), Cause: spool.CauseATRN}, reason); err != nil {
		sch.Log.Warn(reason+", and could not release its claim; the queue is retried when the claim expires", "queue", req.queue, "error", err)
	}
}

// handleATRN starts the session for an ATRN request. It declines the request while the queue's previous session on
// this node is still ending.
func (sch *Scheduler) handleATRN(ctx context.Context, req *atrnRequest, stop <-chan struct{}) (accepted bool) {
	if sch.sessions[req.queue] != nil {
		return false
	}
	s := sch.startSession(ctx, sch.itemFor(req.queue, spool.CauseATRN), req)
	sch.wg.Go(func() {
		select {
		case <-stop:
			s.Halt()
		case <-req.done:
		}
	})
	return true
}
