package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// readLoop takes the server's answers until the connection ends.
func (p *pipeline) readLoop() {
	defer close(p.readerDone)
	defer p.signal()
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
		p.signal()
	}
}

// matchReply finds what a reply is the answer to; done is the job that is answered with it.
// A panic lets go of the lock, for lose needs it.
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
		p.win.ack(time.Now(), done.msg.Size)
	}
	return done, err
}

// updateTimeout sets the watch for the command whose answer is next. Nobody may hurry a server
// that has a whole message: it would get another copy.
func (p *pipeline) updateTimeout() {
	timeout := p.c.cfg.CommandTimeout
	if len(p.tracker.expected) > 0 && p.tracker.expected[0].kind == expectFinal {
		timeout = p.c.cfg.DataTimeout
	}
	p.c.Watchdog.SetCritical(len(p.tracker.expected) > 0 && p.tracker.expected[0].kind == expectFinal && p.tracker.expected[0].job.sent)
	p.c.Watchdog.SetTimeout(timeout)
}
