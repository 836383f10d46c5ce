package delivery

import (
	"context"
	"net"
	"slices"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A customer whose server nobody can reach makes the connection himself (ATRN, RFC 2645). Whichever
// node has it claims the queue without the planner, and pushes as always, over what is there.

const (
	turnWait  = 15 * time.Second      // for a session that is at work on the queue
	turnPause = 50 * time.Millisecond // between two looks whether it has ended
	lookedAt  = 10_000                // messages that are looked at for one that is asked for
)

// turned is such a connection, and what was asked for.
type turned struct {
	session.ATRN
	queue spool.QueueName
	stop  <-chan struct{}
	taken chan bool     // 1 deep: whether there is a session
	over  chan struct{} // closed at the end of that
}

// Turn claims an account's queue for a connection that its server has made, and gives what pushes its
// mail over that, which must be called. domains are those that were asked for; nil: all. Errors are
// *mail.Error: NotFound where no mail waits, Conflict where somebody else is at work on it or it is
// held, and Unavailable.
func (p *Pusher) Turn(ctx context.Context, login mail.Login, domains []mail.Domain) (func(c net.Conn, stop <-chan struct{}), error) {
	t := &turned{queue: spool.AccountQueue(login), ATRN: session.ATRN{Domains: domains, Conn: make(chan net.Conn, 1)},
		taken: make(chan bool, 1), over: make(chan struct{})}
	if !p.Capacity().Open {
		return nil, mail.Fail(mail.Unavailable, "delivery is currently unavailable on this node")
	}
	some, err := p.waitsFor(t)
	if err != nil {
		return nil, err
	}
	if !some {
		return nil, mail.Fail(mail.NotFound, "no mail queued")
	}
	if t.Row, _, err = p.Rows.Queue(t.queue); err != nil {
		return nil, err
	}
	if err := p.takeOver(ctx, t); err != nil {
		return nil, err
	}
	return func(c net.Conn, stop <-chan struct{}) { p.visit(t, c, stop) }, nil
}

// waitsFor reports whether there is mail that was asked for, as far as it can be told soon.
func (p *Pusher) waitsFor(t *turned) (some bool, err error) {
	seen := 0
	for m := range p.Rows.Messages(t.queue, 0, &err) {
		if seen++; seen > lookedAt || slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return t.Wants(r.Address.Domain()) }) {
			return true, nil
		}
	}
	if mail.KindOf(err) == mail.Broken {
		return true, nil // the session sets the damaged row aside
	}
	return false, err
}

// takeOver claims the queue. A session at work is asked to end, and has some time for that.
func (p *Pusher) takeOver(ctx context.Context, t *turned) error {
	wait, cancel := context.WithTimeout(ctx, turnWait)
	defer cancel()
	for quiet := mail.Time(0); ; {
		t.Asked = time.Now()
		call, done := context.WithTimeout(context.WithoutCancel(ctx), session.CallTimeout)
		res, err := command.Propose(call, p.Spool, spool.TakeOver{Queue: t.queue, Node: p.Self.Node, TTL: p.conf.Load().ClaimLife, ReservedUntil: quiet})
		done()
		if err != nil {
			return err
		}
		switch res.Denial {
		case spool.Granted:
			t.Claim = res
			return nil
		case spool.Held:
			return mail.Fail(mail.Conflict, "the provider has put delivery on hold; try again later")
		case spool.AlreadyClaimed:
			quiet = res.Until
		default:
			return mail.Fail(mail.NotFound, "no mail queued")
		}
		for busy := true; busy; busy = p.atWork(t.queue) {
			if host.Sleep(wait, turnPause) != nil {
				return mail.Fail(mail.Conflict, "your mail is being delivered on another connection; try again in a minute")
			}
		}
	}
}

func (p *Pusher) atWork(q spool.QueueName) bool {
	row, _, err := p.Rows.Queue(q)
	return err == nil && row.Claim != nil && row.Claim.Until > p.Now()
}

// visit lets a session push over the connection, and returns at its end.
func (p *Pusher) visit(t *turned, c net.Conn, stop <-chan struct{}) {
	defer c.Close()
	t.Conn <- c
	t.stop = stop
	for patience := time.Now().Add(turnWait); time.Now().Before(patience); time.Sleep(turnPause) {
		select {
		case p.visits <- t:
		case <-*p.door.Load():
			patience = time.Time{}
			continue
		}
		if <-t.taken {
			<-t.over
			return
		}
	}
	words := "the node could not deliver over the ATRN connection"
	if err := p.endClaim(context.Background(), t.queue, spool.ActiveClaim{Session: t.Claim.Session, Since: p.Now(), Cause: spool.CauseATRN}, words); err != nil {
		p.Log.Warn(words+", and could not release its claim; the queue is retried when the claim expires", "queue", t.queue, "error", err)
	}
}

// receive begins the session of such a connection, unless one that has lost the queue is still ending.
func (p *Pusher) receive(hard context.Context, t *turned) {
	if p.sessions[t.queue] != nil {
		t.taken <- false
		return
	}
	t.taken <- true
	s := p.newSession(hard, item{Queue: t.queue, Cause: spool.CauseATRN, Site: Site{Network: networkOf(p.Directory, t.queue)}}, t)
	p.wg.Go(func() {
		select {
		case <-t.stop:
			s.Halt()
		case <-t.over:
		}
	})
	p.launch(s)
}
