package session

import (
	"context"
	"strconv"
	"time"
)

// send sends one job as the server allows.
func (p *pipe) send(j *job) error {
	if !p.prepare(j) {
		p.drop(j)
		return nil
	}
	r, err := p.body(j)
	if err != nil {
		p.spoil(j, err)
		p.drop(j)
		return nil
	}
	r = j.converted(r)
	defer r.Close()
	j.introduce(p.c.Trace)
	p.c.Trace.CountMessage("sending mail")
	switch e := &p.c.Ext; {
	case !e.Pipelining:
		return p.stepwise(j, r)
	case p.alone():
		return p.careful(j, r)
	case e.Chunking:
		return p.chunked(j, r)
	}
	return p.grouped(j, r)
}

// envelope begins a job's transaction: RSET if need be, MAIL, the RCPTs. more
// notes further commands that follow without waiting.
func (p *pipe) envelope(j *job, more func()) {
	p.mu.Lock()
	dirty := p.led.dirty
	if dirty {
		p.led.expect(expectRset, nil, 0)
	}
	p.led.begin(j)
	p.led.expectEnvelope(j)
	more()
	p.mu.Unlock()
	if dirty {
		p.c.WriteCommand("RSET")
	}
	for _, line := range j.commands(&p.c.Ext) {
		p.c.WriteCommand(line)
	}
}

// leaving notes that the end of a job's body goes out now. Only from here on can
// the server's yes be true.
func (p *pipe) leaving(j *job) {
	p.mu.Lock()
	j.sent = true
	p.expectSoon()
	p.mu.Unlock()
}

// chunked sends a whole message without waiting for anything (RFC 3030).
func (p *pipe) chunked(j *job, r bodyReader) error {
	p.envelope(j, func() { p.led.expect(expectFinal, j, 0) })
	return p.chunk(j, r)
}

func (p *pipe) chunk(j *job, r bodyReader) error {
	p.c.WriteCommand("BDAT " + strconv.FormatInt(j.size(), 10) + " LAST")
	return p.write(j, r, p.c.W)
}

func (p *pipe) write(j *job, r bodyReader, w interface{ Write([]byte) (int, error) }) error {
	p.c.Trace.RecordData(j.size())
	if j.size() == 0 {
		p.leaving(j)
		return nil
	}
	if j.small != nil && j.seven == nil && p.c.limiter == nil {
		p.leaving(j)
		_, err := w.Write(j.small)
		j.small = nil // if it is sent again it is read again
		p.sentBytes(j.msg.Size)
		if err != nil {
			return p.c.explain(err)
		}
		return nil
	}
	err := copyBody(p.ctx, w, r, j.size(), p.c.limiter, func() { p.leaving(j) })
	p.sentBytes(j.size())
	if err != nil {
		return p.c.explain(err)
	}
	return nil
}

// grouped sends a message to a server with PIPELINING. The answer to DATA must be
// seen; what was sent before, the end of the message before it included, travels
// with it.
func (p *pipe) grouped(j *job, r bodyReader) error {
	p.envelope(j, func() { p.led.expect(expectData, j, 0) })
	p.c.WriteCommand("DATA")
	if err := p.await(func() bool { return j.data.Code != 0 }); err != nil || !goAhead(j.data) {
		return err
	}
	return p.data(j, r)
}

// data sends the body after a 354.
func (p *pipe) data(j *job, r bodyReader) error {
	p.mu.Lock()
	p.led.expect(expectFinal, j, 0)
	p.led.ended()
	p.expectSoon()
	none := j.accepted() == 0
	p.mu.Unlock()
	if none {
		// "If none of the RCPT commands were accepted and DATA was, the client
		// SMTP should send a single dot" (RFC 2920 section 3.1).
		p.leaving(j)
		_, err := p.c.W.WriteString(".\r\n")
		return err
	}
	if p.c.PIX {
		return p.dataThroughPix(j, r)
	}
	s := &stuffer{w: p.c.W}
	if err := p.write(j, r, s); err != nil {
		return err
	}
	if err := s.end(); err != nil {
		return p.c.explain(err)
	}
	return nil
}

func (p *pipe) dataThroughPix(j *job, r bodyReader) error {
	if err := p.c.W.Flush(); err != nil {
		return p.c.explain(err)
	}
	t := &tailer{w: p.c.Unbuffered()}
	s := &stuffer{w: t}
	if err := p.write(j, r, s); err != nil {
		return err
	}
	if err := s.end(); err != nil {
		return p.c.explain(err)
	}
	err := t.finish(func() error {
		select {
		case <-time.After(p.c.cfg.PixPause):
			return nil
		case <-p.ctx.Done():
			return context.Cause(p.ctx)
		}
	})
	if err != nil {
		return p.c.explain(err)
	}
	return nil
}

// stepwise sends a message one command at a time.
func (p *pipe) stepwise(j *job, r bodyReader) error {
	p.mu.Lock()
	dirty := p.led.dirty
	p.mu.Unlock()
	if dirty {
		if err := p.resync(); err != nil {
			return err
		}
	}
	p.mu.Lock()
	p.led.begin(j)
	p.mu.Unlock()
	for i, line := range j.commands(&p.c.Ext) {
		kind, n := expectRcpt, i-1
		if i == 0 {
			kind, n = expectMail, 0
		}
		if err := p.step(kind, j, n, line); err != nil {
			return err
		}
		if i == 0 && !j.mail.Positive() {
			return p.finish(j)
		}
	}
	return p.text(j, r)
}

// careful sends a message's text only when the server has taken its envelope.
func (p *pipe) careful(j *job, r bodyReader) error {
	p.envelope(j, func() {})
	if err := p.await(p.idle); err != nil {
		return err
	}
	return p.text(j, r)
}

// text sends the rest of a message whose envelope was answered, if anybody is to get it, and
// waits until that is answered, too.
func (p *pipe) text(j *job, r bodyReader) error {
	if !j.mail.Positive() || j.accepted() == 0 {
		return p.finish(j)
	}
	if e := &p.c.Ext; e.Chunking && e.Pipelining {
		p.mu.Lock()
		p.led.expect(expectFinal, j, 0)
		p.mu.Unlock()
		if err := p.chunk(j, r); err != nil {
			return err
		}
		return p.await(p.idle)
	}
	if err := p.step(expectData, j, 0, "DATA"); err != nil || !goAhead(j.data) {
		return err
	}
	if err := p.data(j, r); err != nil {
		return err
	}
	return p.await(p.idle)
}

// step sends one command and waits for its answer.
func (p *pipe) step(kind expectKind, j *job, n int, line string) error {
	p.mu.Lock()
	p.led.expect(kind, j, n)
	p.mu.Unlock()
	p.c.WriteCommand(line)
	return p.await(p.idle)
}

// finish completes a job that ended before DATA.
func (p *pipe) finish(j *job) error {
	p.mu.Lock()
	done := p.led.complete(j)
	p.mu.Unlock()
	if done != nil {
		p.answered(done)
	}
	return nil
}
