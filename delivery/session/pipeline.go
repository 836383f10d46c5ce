package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// lastReplyTimeout limits the wait for a reply on which no result depends.
const lastReplyTimeout = 2 * time.Second

// pipeline sends the jobs of one connection, as far ahead of the replies as the server allows:
//
//   - With CHUNKING and PIPELINING, whole messages are sent back to back.
//   - With PIPELINING alone, the end of one message is sent with the envelope of the next (RFC 2920 section 3.1),
//     which takes one round trip per message.
//   - With LMTP and PIPELINING, only the envelope is pipelined. If a server sent too few replies to the data, the
//     250 for the next message's MAIL would otherwise count as a delivery.
//   - Otherwise each command waits for its reply.
//
// One goroutine writes (run). Another reads the replies and matches them to the commands (readLoop). The reader
// never waits for the writer, so full socket buffers cannot cause a deadlock.
type pipeline struct {
	*conn
	*env
	policyReply mail.Reply    // see target
	readerDone  chan struct{} // closed when readLoop returns

	// link.mu guards these, and the replies of the jobs in flight.
	expected  []expectedReply // oldest first
	inFlight  []*job
	last      *job        // the most recently begun
	lastReply time.Time   // the last one that completed a job
	err       error       // why the connection was lost
	awaited   func() bool // the condition on which the writer is blocked in await, or nil

	// needsReset is set if the server may still have a transaction open. A server that rejected all recipients
	// retains the sender from MAIL. It would reply 503 to the next MAIL or, worse, accept the next message with the
	// wrong sender. RSET is therefore sent before the next MAIL, which costs no round trip when pipelining.
	needsReset bool
}

// run sends jobs until the plan closes the connection, or it is lost. Unanswered jobs stay in p.inFlight.
func (p *pipeline) run() error {
	p.readerDone = make(chan struct{})
	p.Watchdog.SetTimeout(p.cfg.CommandTimeout)
	go p.readLoop()
	j, err := p.sendAll()
	switch {
	case err == nil:
		p.quit()
	case errors.As(err, new(*bodyReadError)):
		// Only an abort keeps the server from accepting the truncated message. Earlier ones were sent in full, so their
		// replies avoid duplicates.
		p.await(func() bool { return len(p.inFlight) == 0 || p.inFlight[0] == j })
		p.abort(err)
	case errors.Is(err, errClaimExpired):
		p.drainAndAbort()
	case p.control.ctx.Err() == nil && !errors.As(err, new(*panicError)):
		// The write failed. The reader may still receive the server's last reply, which is more informative than a
		// broken pipe.
		p.Watchdog.SetTimeout(lastReplyTimeout)
		<-p.readerDone
	default:
		p.abort(err)
	}
	p.Disconnect()
	<-p.readerDone
	if err == nil {
		return nil
	}
	return p.err
}

// sendAll returns once the connection is closing and idle, or else the error and the job that met it.
func (p *pipeline) sendAll() (j *job, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = &panicError{r}
		}
	}()
	for err == nil {
		if err := p.await(func() bool { return p.hasJob() || p.isDone() }); err != nil {
			return nil, err
		}
		p.mu.Lock()
		isDone := p.isDone()
		j = p.take()
		p.mu.Unlock()
		switch {
		case isDone:
			return nil, nil
		case j == nil:
		case j.isProbe():
			err = p.probe(j)
		default:
			err = p.send(j)
		}
	}
	return j, err
}

func (p *pipeline) isIdle() bool { return len(p.expected) == 0 }

func (p *pipeline) isDone() bool { return p.closing != nil && p.isIdle() }

func (p *pipeline) abort(err error) {
	p.mu.Lock()
	if p.err == nil {
		p.err = err
	}
	p.mu.Unlock()
	p.Abort() // interrupts a blocked write
}

// await waits until ready returns true or the connection fails. It flushes the output only if it must wait, so that jobs can
// share a TCP segment. Both goroutines call ready, with p.mu held.
func (p *pipeline) await(ready func() bool) error {
	for {
		p.mu.Lock()
		isReady, err := ready(), p.err
		p.awaited = ready
		p.mu.Unlock()
		if err != nil || isReady {
			return err
		}
		if err := p.W.Flush(); err != nil {
			return err
		}
		select {
		case <-p.ready:
		case <-p.control.ctx.Done():
			return context.Cause(p.control.ctx)
		}
	}
}

// drainAndAbort closes the connection after the session has lost its claim. It first waits briefly for the replies
// to fully sent messages, because the spool records successful deliveries even without a claim. A partially sent
// message is never completed, so the server discards it.
func (p *pipeline) drainAndAbort() {
	timer := time.AfterFunc(spool.LivenessTimeout, func() { p.abort(errClaimExpired) })
	defer timer.Stop()
	p.W.Reset(io.Discard) // nothing more may be written
	p.await(func() bool { return len(p.inFlight) == 0 })
	p.abort(errClaimExpired)
}

// probe sends the envelope of a probe. The outcome is reported even if the connection breaks, so that it is not sent again.
func (p *pipeline) probe(j *job) error {
	err := p.sendEnvelope(j)
	p.mu.Lock()
	reply := replyclass.Of(replyclass.Mail, j.mail)
	if j.mail.Positive() {
		reply = replyclass.Of(replyclass.Rcpt, j.rcpt[0])
	}
	p.mu.Unlock()
	p.post(func(a *attempt) { a.recordProbe(p.id, j.to[0].Address, reply) })
	return err
}

// quit sends QUIT. All results are already known, so no error matters.
func (p *pipeline) quit() {
	p.Watchdog.SetTimeout(max(p.closing.QuitWait, lastReplyTimeout))
	p.command(expectedReply{kind: expectQuit}, "QUIT")
	if p.closing.QuitWait > 0 {
		p.await(p.isIdle)
	}
	p.W.Flush()
}

// panicError wraps a recovered panic that ended a session.
type panicError struct{ value any }

func (e *panicError) Error() string { return fmt.Sprintf("internal error: %v", e.value) }
