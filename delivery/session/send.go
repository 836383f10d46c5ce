package session

import (
	"fmt"
	"io"
	"strconv"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
)

// send sends one job, as far ahead of the replies as is allowed for the server.
func (p *pipeline) send(j *job) error {
	if !p.begin(j) {
		return nil
	}
	r := p.prepare(j)
	if r == nil {
		p.post(func(a *attempt) { a.drop(j) })
		return nil
	}
	defer r.Close()
	annotateTrace(p.Trace, &j.msg, j.to)
	p.Trace.CountMessage("sending mail")
	err := p.sendEnvelope(j)
	isAhead := p.Ext.Pipelining && !p.LMTP && !j.awaitsEnvelope
	if err == nil && !isAhead {
		err = p.await(p.isIdle)
	}
	switch {
	case err != nil:
	case !isAhead && !j.hasRecipients():
		p.mu.Lock()
		done := p.complete(j)
		p.mu.Unlock()
		p.report(done)
	case p.Ext.Chunking && p.Ext.Pipelining: // RFC 3030
		p.expectFinal(j)
		p.WriteCommand("BDAT " + strconv.FormatInt(j.size(), 10) + " LAST")
		err = p.writeBody(j, r, p.W)
	default:
		err = p.sendData(j, r)
	}
	if err == nil && !isAhead {
		err = p.await(p.isIdle)
	}
	if err == nil && j.planned.IsLarge() {
		p.postEvent(plan.Written{Job: j.planned})
	}
	return err
}

// command writes a command. It waits for the reply without PIPELINING, and in a probe, which must cause few errors.
func (p *pipeline) command(e expectedReply, line string) error {
	p.mu.Lock()
	p.expected = append(p.expected, e)
	if e.job != nil && e.job.timeout > 0 {
		p.updateTimeout()
	}
	p.mu.Unlock()
	p.WriteCommand(line)
	if isProbe := e.job != nil && e.job.isProbe(); p.Ext.Pipelining && !isProbe {
		return nil
	}
	return p.await(p.isIdle)
}

// sendEnvelope begins the transaction of j with RSET if needed, MAIL and RCPT.
func (p *pipeline) sendEnvelope(j *job) (err error) {
	isAlone := j.isProbe() || j.wasOutOfStep
	if isAlone {
		err = p.await(p.isIdle)
	}
	p.mu.Lock()
	j.reset()
	needsReset := p.needsReset || isAlone
	p.needsReset, p.last = true, j
	if !j.isProbe() {
		p.inFlight = append(p.inFlight, j)
	}
	p.mu.Unlock()
	if needsReset && err == nil {
		err = p.command(expectedReply{kind: expectRset}, "RSET")
	}
	for i, line := range j.commands(&p.Ext) {
		switch {
		case err != nil:
		case i == 0:
			err = p.command(expectedReply{kind: expectMail, job: j}, line)
		case p.Ext.Pipelining && !j.isProbe(), j.mail.Positive():
			err = p.command(expectedReply{expectRcpt, j, i - 1}, line)
		}
	}
	return err
}

// sendData sends DATA, and the body if the server asks for it. With PIPELINING, the end of the previous message, the envelope
// and DATA go together.
func (p *pipeline) sendData(j *job, r io.Reader) error {
	err := p.command(expectedReply{kind: expectData, job: j}, "DATA")
	if err == nil {
		err = p.await(p.isIdle)
	}
	if err != nil || !isIntermediate(j.data) {
		return err
	}
	p.expectFinal(j)
	s := &dotStuffer{w: p.W}
	if !j.hasRecipients() {
		// "If none of the RCPT commands were accepted and DATA was, the client SMTP should send a single dot" (RFC 2920
		// section 3.1).
		p.markSent(j)
		return s.end()
	}
	tail := &tailWriter{w: p.Unbuffered()}
	if p.PIX { // the wait for the reply has flushed p.W
		s.w = tail
	}
	if err = p.writeBody(j, r, s); err == nil {
		err = s.end()
	}
	if err != nil || !p.PIX {
		return err
	}
	return tail.finish(p.control.ctx, p.cfg.PixPause)
}

// expectFinal registers the expected replies to the message data of j. An LMTP server sends one for each accepted
// recipient (RFC 2033 sections 4.2 and 4.3), so with LMTP the envelope must have been answered.
func (p *pipeline) expectFinal(j *job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.updateTimeout()
	if isIntermediate(j.data) { // the end of data ends the transaction, whatever the reply (RFC 5321 section 4.1.1.4)
		p.needsReset = false
	}
	if !p.LMTP {
		p.expected = append(p.expected, expectedReply{kind: expectFinal, job: j})
		return
	}
	j.finals = make([]mail.Reply, len(j.to))
	for i, r := range j.rcpt {
		if r.Positive() {
			p.expected = append(p.expected, expectedReply{expectFinal, j, i})
		}
	}
}

// markSent records that the last chunk of the body is about to be written. A positive final reply is valid only
// after this point.
func (p *pipeline) markSent(j *job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	j.sent = true
	p.updateTimeout()
}

// writeBody copies exactly the size of j from r to w, within the limit on bandwidth.
func (p *pipeline) writeBody(j *job, r io.Reader, w io.Writer) error {
	size, limiter := j.size(), p.Limiter
	p.Trace.RecordData(size)
	p.Metrics.bytes.Add(float64(size))
	p.mu.Lock()
	if !j.isAnswered { // otherwise the attempt may be reading it
		j.transfers++
		j.dataAt = time.Now()
	}
	p.mu.Unlock()
	isAtHand := j.smallBody != nil && j.conversion == nil && limiter == nil
	if isAtHand || size == 0 {
		p.markSent(j)
		_, err := w.Write(j.smallBody)
		return err
	}
	chunk := make([]byte, min(size, MaxSmallBody))
	if limiter != nil {
		chunk = chunk[:min(len(chunk), BandwidthBurst)]
	}
	for left := size; left > 0; {
		chunk = chunk[:min(int64(len(chunk)), left)]
		if _, err := io.ReadFull(r, chunk); err != nil {
			return &bodyReadError{fmt.Errorf("the stored body is truncated by %d bytes: %w", left, err)}
		}
		if limiter != nil {
			if err := limiter.WaitN(p.control.ctx, len(chunk)); err != nil {
				return err
			}
		}
		left -= int64(len(chunk))
		if size > MaxSmallBody {
			p.Trace.RecordTransfer(j.msg.ID, size-left, size)
		}
		if left == 0 {
			p.markSent(j)
		}
		if _, err := w.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}
