package session

import (
	"time"

	"bsmtpd/internal/stack"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// readLoop reads and processes the server's replies until the connection ends.
func (p *pipeline) readLoop() {
	stack.Grow()
	defer close(p.readerDone)
	defer signal(p.changed)
	defer func() {
		if r := recover(); r != nil {
			p.abort(&panicError{r})
		}
	}()
	for {
		resp, err := p.c.ReadResponse()
		if err != nil {
			p.abort(err)
			return
		}
		p.onProgress()
		done, err := p.matchReply(resp.Reply)
		if err != nil {
			p.abort(err)
			return
		}
		if done != nil {
			p.completeJob(done)
		}
		p.signalIfReady()
	}
}

// matchReply matches a reply to its command and returns the job that it completes, or nil. The unlock is deferred
// because abort needs p.mu after a panic.
func (p *pipeline) matchReply(r mail.Reply) (done *job, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.tracker.expected) == 1 && p.c.HasUnexpectedData() {
		return nil, &smtpclient.ProtocolError{Text: "the server sent more replies than expected"}
	}
	if done, err = p.tracker.handleReply(r); err == nil {
		p.updateTimeout()
	}
	if done != nil {
		now := time.Now()
		p.win.ack(now, done.msg.Size)
		done.took = p.pace.record(done, now)
	}
	return done, err
}

// updateTimeout sets the connection's timeout for the next expected reply. Once the server has a whole message, the
// timeout cannot be shortened, because aborting would cause a duplicate. The caller must hold p.mu.
func (p *pipeline) updateTimeout() {
	timeout := p.c.cfg.CommandTimeout
	if len(p.tracker.expected) > 0 {
		switch kind := p.tracker.expected[0].kind; {
		case kind == expectFinal:
			timeout = p.c.cfg.DataTimeout
		case kind <= expectRcpt && p.c.isUntested():
			timeout = min(timeout, p.c.testTimeout)
		}
	}
	p.c.Watchdog.SetCritical(len(p.tracker.expected) > 0 && p.tracker.expected[0].kind == expectFinal && p.tracker.expected[0].job.sent)
	p.c.Watchdog.SetTimeout(timeout)
}
