package session

import (
	"context"
	"strconv"
	"time"
)

// send sends one job, using the fastest method that is allowed for the server.
func (p *pipeline) send(j *job) error {
	isAtLimit := p.c.MaxMessages > 0 && p.started == p.c.MaxMessages
	if isAtLimit || p.needsNewConn(j) {
		p.c.isSpent.Store(true)
	}
	if p.c.isSpent.Load() {
		return nil // the job waits for the next connection
	}
	if !p.admit(j) || !p.prepare(j) {
		p.removeJob(j)
		return nil
	}
	r, err := p.openBody(j)
	if err != nil {
		p.onBodyError(j, err)
		p.removeJob(j)
		return nil
	}
	r = j.convertBody(r)
	defer r.Close()
	p.started++
	j.annotateTrace(p.c.Trace)
	p.c.Trace.CountMessage("sending mail")
	switch e := &p.c.Ext; {
	case !e.Pipelining:
		return p.sendLockstep(j, r)
	case p.isUnproven(), p.c.LMTP, p.c.credit.Load() == 0:
		return p.sendEnvelopeFirst(j, r)
	case e.Chunking:
		return p.sendChunked(j, r)
	}
	return p.sendPipelined(j, r)
}

// sendEnvelope starts the transaction of j by writing RSET if needed, MAIL and the RCPT commands. It calls
// expectMore with p.mu held, to register further commands that are pipelined with them.
func (p *pipeline) sendEnvelope(j *job, expectMore func()) {
	p.mu.Lock()
	needReset := p.tracker.needReset
	if needReset {
		p.tracker.expect(expectRset, nil, 0)
	}
	p.tracker.begin(j, time.Now())
	p.tracker.expectEnvelope(j)
	expectMore()
	p.shortenTimeout()
	p.mu.Unlock()
	if needReset {
		p.c.WriteCommand("RSET")
	}
	for _, line := range j.commands(&p.c.Ext) {
		p.c.WriteCommand(line)
	}
}

// shortenTimeout keeps a silent untested connection from holding its message for long. The caller must hold p.mu.
func (p *pipeline) shortenTimeout() {
	if p.c.isUntested() {
		p.updateTimeout()
	}
}

// markSent records that the last chunk of the body is about to be written. A positive final reply is valid only
// after this point.
func (p *pipeline) markSent(j *job) {
	p.mu.Lock()
	j.sent = true
	p.updateTimeout()
	p.mu.Unlock()
}

// sendChunked sends a whole message with BDAT, without waiting for any reply (RFC 3030).
func (p *pipeline) sendChunked(j *job, r bodyReader) error {
	p.sendEnvelope(j, func() { p.tracker.expect(expectFinal, j, 0) })
	return p.sendBDAT(j, r)
}

func (p *pipeline) sendBDAT(j *job, r bodyReader) error {
	p.c.WriteCommand("BDAT " + strconv.FormatInt(j.size(), 10) + " LAST")
	return p.writeBody(j, r, p.c.W)
}

func (p *pipeline) writeBody(j *job, r bodyReader, w interface{ Write([]byte) (int, error) }) error {
	p.c.Trace.RecordData(j.size())
	j.transfers.Add(1)
	j.hasData = true
	p.mu.Lock()
	j.dataAt = time.Now()
	p.mu.Unlock()
	if j.size() == 0 {
		p.markSent(j)
		return nil
	}
	if j.smallBody != nil && j.conversion == nil && p.c.limiter == nil {
		p.markSent(j)
		_, err := w.Write(j.smallBody)
		j.smallBody = nil // a resend reads the body again
		p.onBytesSent(j.msg.Size)
		if err != nil {
			return p.c.wrapError(err)
		}
		return nil
	}
	err := copyBody(p.ctx, w, r, j.size(), p.c.limiter, func(left int64) {
		if j.size() > MaxSmallBody {
			p.c.Trace.RecordTransfer(j.msg.ID, j.size()-left, j.size())
		}
		if left == 0 {
			p.markSent(j)
		}
	})
	p.onBytesSent(j.size())
	if err != nil {
		return p.c.wrapError(err)
	}
	return nil
}

// sendPipelined sends a message with PIPELINING and DATA. It waits only for the reply to DATA. The end of the
// previous message, the envelope and DATA are sent together.
func (p *pipeline) sendPipelined(j *job, r bodyReader) error {
	p.sendEnvelope(j, func() { p.tracker.expect(expectData, j, 0) })
	p.c.WriteCommand("DATA")
	if err := p.await(func() bool { return j.data.Code != 0 }); err != nil || !isIntermediate(j.data) {
		return err
	}
	return p.sendData(j, r)
}

// sendData sends the body and the end-of-data marker after a 354 reply.
func (p *pipeline) sendData(j *job, r bodyReader) error {
	p.mu.Lock()
	p.tracker.expectFinal(j, p.c.LMTP)
	p.tracker.endTransaction()
	p.updateTimeout()
	noRecipients := j.numAccepted() == 0
	p.mu.Unlock()
	if noRecipients {
		// "If none of the RCPT commands were accepted and DATA was, the client
		// SMTP should send a single dot" (RFC 2920 section 3.1).
		p.markSent(j)
		_, err := p.c.W.WriteString(".\r\n")
		return err
	}
	if p.c.PIX {
		return p.sendDataPIX(j, r)
	}
	s := &dotStuffer{w: p.c.W}
	if err := p.writeBody(j, r, s); err != nil {
		return err
	}
	if err := s.end(); err != nil {
		return p.c.wrapError(err)
	}
	return nil
}

func (p *pipeline) sendDataPIX(j *job, r bodyReader) error {
	if err := p.c.W.Flush(); err != nil {
		return p.c.wrapError(err)
	}
	t := &tailWriter{w: p.c.Unbuffered()}
	s := &dotStuffer{w: t}
	if err := p.writeBody(j, r, s); err != nil {
		return err
	}
	if err := s.end(); err != nil {
		return p.c.wrapError(err)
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
		return p.c.wrapError(err)
	}
	return nil
}

// sendLockstep sends a message one command at a time.
func (p *pipeline) sendLockstep(j *job, r bodyReader) error {
	p.mu.Lock()
	needReset := p.tracker.needReset
	p.mu.Unlock()
	if needReset {
		if err := p.resync(); err != nil {
			return err
		}
	}
	p.mu.Lock()
	p.tracker.begin(j, time.Now())
	p.mu.Unlock()
	for i, line := range j.commands(&p.c.Ext) {
		kind, n := expectRcpt, i-1
		if i == 0 {
			kind, n = expectMail, 0
		}
		if err := p.roundTrip(kind, j, n, line); err != nil {
			return err
		}
		if i == 0 && !j.mail.Positive() {
			return p.finishWithoutData(j)
		}
	}
	return p.sendBodyAndWait(j, r)
}

// sendEnvelopeFirst pipelines the envelope, but sends the message data only after the server has accepted it.
func (p *pipeline) sendEnvelopeFirst(j *job, r bodyReader) error {
	p.sendEnvelope(j, func() {})
	if err := p.await(p.isIdle); err != nil {
		return err
	}
	return p.sendBodyAndWait(j, r)
}

// sendBodyAndWait sends the body of a job whose envelope has been answered, and waits for the final reply. It skips
// the body if the sender or all recipients were refused.
func (p *pipeline) sendBodyAndWait(j *job, r bodyReader) error {
	if !j.mail.Positive() || j.numAccepted() == 0 {
		return p.finishWithoutData(j)
	}
	if e := &p.c.Ext; e.Chunking && e.Pipelining {
		p.mu.Lock()
		p.tracker.expectFinal(j, p.c.LMTP)
		p.mu.Unlock()
		if err := p.sendBDAT(j, r); err != nil {
			return err
		}
		return p.await(p.isIdle)
	}
	if err := p.roundTrip(expectData, j, 0, "DATA"); err != nil || !isIntermediate(j.data) {
		return err
	}
	if err := p.sendData(j, r); err != nil {
		return err
	}
	return p.await(p.isIdle)
}

// roundTrip sends one command and waits for its reply.
func (p *pipeline) roundTrip(kind expectKind, j *job, n int, line string) error {
	p.mu.Lock()
	p.tracker.expect(kind, j, n)
	p.shortenTimeout()
	p.mu.Unlock()
	p.c.WriteCommand(line)
	return p.await(p.isIdle)
}

// finishWithoutData completes a job that ended before DATA.
func (p *pipeline) finishWithoutData(j *job) error {
	p.mu.Lock()
	done := p.tracker.complete(j)
	p.mu.Unlock()
	if done != nil {
		p.completeJob(done)
	}
	return nil
}
