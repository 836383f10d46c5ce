package session

import (
	"slices"
	"time"

	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/stack"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// expectKind identifies the command that an expected reply belongs to.
type expectKind uint8

const (
	expectMail  expectKind = iota
	expectRcpt             // for the recipient at expectedReply.rcptIndex
	expectData             // 354, another 3xx, or a rejection
	expectFinal            // the reply to the end of data or to BDAT LAST; with LMTP, for the recipient at rcptIndex
	expectRset
	expectQuit
)

// expectedReply identifies a command that has been sent but not yet answered.
type expectedReply struct {
	kind      expectKind
	job       *job
	rcptIndex int
}

// serverClosingError is a 421 reply, which means that the server is closing the connection.
type serverClosingError struct{ reply mail.Reply }

func (e *serverClosingError) Error() string { return e.reply.String() }

// bdatRejectedError means that the server advertised CHUNKING but does not implement BDAT. The connection is
// unusable, because the server has read the body as commands.
type bdatRejectedError struct{ reply mail.Reply }

func (e *bdatRejectedError) Error() string { return "BDAT was refused: " + e.reply.String() }

// readLoop reads and processes the server's replies until the connection ends.
func (p *pipeline) readLoop() {
	stack.Grow()
	defer close(p.readerDone)
	defer concurrent.Signal(p.ready)
	defer func() {
		if r := recover(); r != nil {
			p.abort(&panicError{r})
		}
	}()
	for {
		resp, err := p.ReadResponse()
		var done *job
		if err == nil {
			p.watchdog.recordProgress()
			done, err = p.matchReply(resp.Reply)
		}
		if err != nil {
			p.abort(err)
			return
		}
		p.report(done)
	}
}

// matchReply matches a reply to the oldest unanswered command, and returns the job that it completes, or nil. After an error,
// later replies cannot be trusted.
func (p *pipeline) matchReply(r mail.Reply) (done *job, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.expected) == 1 && p.HasUnexpectedData() {
		return nil, &smtpclient.ProtocolError{Text: "the server sent more replies than expected"}
	}
	if r.Code == 421 {
		return nil, &serverClosingError{r}
	}
	if p.isIdle() {
		return nil, &smtpclient.ProtocolError{Text: "the server sent a reply with no command pending: " + r.String()}
	}
	e := p.expected[0]
	p.expected = p.expected[1:]
	if !e.allows(r) {
		return nil, &smtpclient.ProtocolError{Text: "unexpected reply for this command: " + r.String()}
	}
	isComplete, err := p.store(e, r)
	if err != nil {
		return nil, err
	}
	p.updateTimeout()
	if isComplete {
		done = p.complete(e.job)
	}
	if p.awaited == nil || p.awaited() {
		concurrent.Signal(p.ready)
	}
	return done, nil
}

// isIntermediate reports whether r asks for the message data. Only the first digit is checked (RFC 5321 section
// 4.2.1), because some servers reply 350 instead of 354.
func isIntermediate(r mail.Reply) bool { return r.Code/100 == 3 }

// allows reports whether a reply shows that client and server are in step.
func (e expectedReply) allows(r mail.Reply) bool {
	switch {
	case isIntermediate(r): // after a rejected MAIL, the data would be delivered with another message's envelope
		return e.kind == expectData && e.job.mail.Positive()
	case e.kind == expectData:
		return !r.Positive()
	case e.kind == expectFinal && r.Positive():
		return e.job.sent && e.job.mail.Positive()
	}
	return e.kind != expectRset || r.Positive()
}

// store adds a reply to its job, and reports whether that completes it. The caller must hold p.mu.
func (p *pipeline) store(e expectedReply, r mail.Reply) (isComplete bool, _ error) {
	j := e.job
	switch e.kind {
	case expectMail:
		j.mail = r
	case expectRcpt:
		j.rcpt[e.rcptIndex] = r
	case expectData:
		j.data = r
		return !isIntermediate(r), nil
	case expectFinal:
		isFirstBDAT := j.data.Code == 0 && !slices.ContainsFunc(j.finals, func(r mail.Reply) bool { return r.Code != 0 })
		if isFirstBDAT && j.hasRecipients() && slices.Contains([]int{500, 502, 504}, r.Code) {
			return false, &bdatRejectedError{r}
		}
		endsTransaction := r.Positive() || j.hasRecipients() // even if it is rejected
		if endsTransaction && p.last == j {
			p.needsReset = false
		}
		if j.finals == nil {
			j.final = r
			return true, nil
		}
		j.finals[e.rcptIndex] = r
		return !slices.ContainsFunc(j.rcpt[e.rcptIndex+1:], mail.Reply.Positive), nil
	}
	return false, nil
}

// complete ends the transaction of j, and returns j if the plan needs its replies. The caller must hold p.mu.
func (p *pipeline) complete(j *job) *job {
	p.inFlight = slices.DeleteFunc(p.inFlight, func(o *job) bool { return o == j })
	if j.mail.Code == 503 && !j.wasOutOfStep { // an earlier transaction was still open, so it is sent again after RSET
		i := 0
		for i < len(p.inbox) && p.inbox[i].wasOutOfStep {
			i++
		}
		j.wasOutOfStep = true
		p.inbox = slices.Insert(p.inbox, i, j)
		return nil
	}
	now := time.Now()
	j.isAnswered, j.took = true, p.timeOf(j, now)
	p.lastReply = now
	if j.isRefused() {
		p.pauses++
	}
	return j
}

// report passes a result of complete to the attempt.
func (p *pipeline) report(j *job) {
	if j != nil {
		p.post(func(a *attempt) { a.recordReplies(p.conn, j) })
	}
}

// timeOf returns the time that an answered job has added to the connection's work. That excludes the round trips which a
// full pipeline would have hidden.
func (p *pipeline) timeOf(j *job, now time.Time) time.Duration {
	start := j.beganAt
	switch {
	case !j.hasData():
	case j.data.Code == 0 && !p.LMTP: // BDAT
		start = j.dataAt.Add(p.RoundTrip)
	case p.lastReply.IsZero() && p.Ext.Pipelining && !p.LMTP: // later envelopes overlap the message before
		start = j.dataAt
	}
	return max(min(now.Sub(start), now.Sub(p.lastReply)), time.Microsecond)
}

// updateTimeout sets the connection's timeout for the next expected reply. Once the server has a whole message, the
// timeout cannot be shortened, because aborting would cause a duplicate. The caller must hold p.mu.
func (p *pipeline) updateTimeout() {
	timeout, isCritical := p.cfg.CommandTimeout, false
	if !p.isIdle() {
		switch next := p.expected[0]; {
		case next.kind == expectFinal:
			timeout, isCritical = p.cfg.DataTimeout, next.job.sent
		case next.kind <= expectRcpt && next.job.timeout > 0:
			timeout = min(timeout, next.job.timeout)
		}
	}
	p.Watchdog.SetCritical(isCritical)
	p.Watchdog.SetTimeout(timeout)
}
