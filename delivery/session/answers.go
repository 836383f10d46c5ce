package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// read takes the server's answers until the connection ends.
func (p *pipe) read() {
	defer close(p.ended)
	defer p.poke()
	defer func() {
		if r := recover(); r != nil {
			p.lose(&panicked{r})
		}
	}()
	for {
		a, err := p.c.ReadResponse()
		if err != nil {
			p.lose(err)
			return
		}
		p.moves()
		done, err := p.match(a.Reply)
		if err != nil {
			p.lose(err)
			return
		}
		if done != nil {
			p.answered(done)
		}
		p.poke()
	}
}

// match finds what a reply is the answer to; done is the job that is answered with it.
// A panic lets go of the lock, for lose needs it.
func (p *pipe) match(r mail.Reply) (done *job, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.led.expects) == 1 && p.c.HasUnexpectedData() {
		return nil, &smtpclient.ProtocolError{Text: "the server sent more replies than expected"}
	}
	if done, err = p.led.answered(r); err == nil {
		p.expectSoon()
	}
	if done != nil {
		p.win.answered(time.Now(), done.msg.Size)
	}
	return done, err
}

// expectSoon sets the watch for the command whose answer is next. Nobody may hurry a server
// that has a whole message: it would get another copy.
func (p *pipe) expectSoon() {
	limit := p.c.cfg.CommandTimeout
	if len(p.led.expects) > 0 && p.led.expects[0].kind == expectFinal {
		limit = p.c.cfg.DataTimeout
	}
	p.c.Watchdog.SetCritical(len(p.led.expects) > 0 && p.led.expects[0].kind == expectFinal && p.led.expects[0].job.sent)
	p.c.Watchdog.SetTimeout(limit)
}
