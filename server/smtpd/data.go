package smtpd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-smtp"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/intake"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Data implements smtp.Session. It receives and stores a message sent with DATA or BDAT. It reads the validated
// content directly from the session's strict.Conn, which sends its own reply if the content is invalid.
func (s *session) Data(io.Reader) (err error) {
	defer s.recoverPanic(&err)
	s.pendingRejection = nil
	defer s.slot.MarkBusy()()
	if s.tx.srsProbe != "" {
		return s.rejectSRSProbeMessage()
	}
	if err := s.receive(s.conn.Body()); err != nil {
		s.tx.body.close() // free the buffer now; discarding the rest may take a long time
		return s.failData(err)
	}
	s.trace.RecordData(s.tx.body.size)
	if s.tx.relayTestRcpt != "" {
		return s.recordRelayTest()
	}
	if s.tx.verification != nil {
		return s.completeVerification()
	}
	dataEnd := time.Now()
	id, rej := s.store()
	s.srv.metrics.acceptLatency.Observe(time.Since(dataEnd).Seconds())
	if rej != nil {
		return s.failData(rej)
	}
	s.tx.finishFilter(true)
	s.messages++
	s.trace.CountMessage("idle")
	s.srv.deps.Traces.Inc(smtptrace.In)
	s.rejectedRcpts, s.loggedRejections = 0, 0
	s.deferredRcpts = 0
	return &smtp.SMTPError{Code: 250, EnhancedCode: smtp.EnhancedCode{2, 0, 0}, Message: queuedPrefix + id.String()}
}

// queuedPrefix precedes the message ID in the 250 reply.
const queuedPrefix = "queued as "

// receive writes a Received header and then the client's message to the transaction's body.
func (s *session) receive(r io.Reader) error {
	t := &s.tx
	t.header = headerScanner{maxBytes: int(s.cfg.MaxHeader), maxHops: s.cfg.MaxHops, isForged: s.srv.deps.Filter.IsForgedHeader}
	if s.isOutboundOnly() {
		t.header.isForged = nil
	}
	if t.submitter != nil {
		t.header.byClause = fmt.Appendf(nil, "by %s with ", s.srv.deps.Hostname)
		t.header.fromCustomer = true
	}
	received, idOffset := s.newReceivedHeader().appendTo(s.headerBuf[:0])
	t.received = spool.Received{Header: string(received), IDOffset: idOffset}
	if r := t.body.open(&s.srv.bodies, s.shared, received); r != nil {
		return r
	}
	err := s.receiveHeader(r)
	if err == nil || err == io.EOF {
		if r := s.readIdentity(); r != nil {
			return r
		}
	}
	for err == nil {
		p, rej := t.body.nextBuffer()
		if rej != nil {
			return rej
		}
		var n int
		n, err = r.Read(p)
		t.body.advance(n)
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// receiveHeader passes the message header through the headerScanner into the body, along with any data read past
// its end. The start of a line stays buffered until the scanner has determined whether to insert text before it. It
// returns io.EOF if the message has ended.
func (s *session) receiveHeader(r io.Reader) error {
	t, buffered := &s.tx, 0
	for !t.header.done {
		n, err := r.Read(s.headerBuf[buffered:])
		if err != nil && err != io.EOF {
			return err
		}
		p := s.headerBuf[:buffered+n]
		for len(p) > 0 {
			n, insert, rej := t.header.scan(p, err != nil || len(p) == len(s.headerBuf))
			if rej == nil {
				rej = t.body.write(p[:n])
			}
			if rej == nil {
				rej = t.body.write([]byte(insert))
			}
			n += t.header.dropBytes
			if rej == nil && t.header.done {
				rej, n = t.body.write(p[n:]), len(p)
			}
			if rej != nil {
				return rej
			}
			if p = p[n:]; n == 0 && insert == "" {
				break
			}
		}
		buffered = copy(s.headerBuf[:], p)
		if err != nil {
			return err
		}
	}
	return nil
}

// connectionLostText is recorded in the recipients' history for an incomplete transfer. It shows that delivery was
// attempted. If it appears for all large messages from one sender, the network path is faulty.
const connectionLostText = "connection lost before the end of the message"

// failData logs and records a failed message, and returns the error for go-smtp to reply with.
func (s *session) failData(err error) error {
	var r *rejection
	var f *strict.Fault
	switch {
	case errors.As(err, &r):
		if r = s.softBounce(r); r.Code >= 500 {
			s.tx.finishFilter(false)
		}
		s.logDataRefusal(s.onlyRecipient(), r.Reply, r.detail)
		if !r.inHistory {
			s.recordMessageRejection(r)
		}
		s.reportDenied(s.tx.env.From, s.onlyRecipient(), r.Reply, r.reason)
		s.rejectionLogged = true
		return s.replyError(r)
	case errors.As(err, &f) && !f.HangUp:
		sent := s.softBounce(&rejection{Reply: f.Reply}).withCause(faultCause(f))
		s.logDataRefusal(s.onlyRecipient(), sent.Reply, "")
		s.recordMessageRejection(sent)
		s.rejectionLogged = true
	case errors.Is(err, strict.ErrReset):
	default:
		s.srv.log.Info("message transfer aborted; nothing was stored", "client", s.clientName, "from", string(s.tx.env.From), "error", err)
		lost := &rejection{detail: connectionLostText, cause: policy.CauseOther.Record()} // no reply could be sent
		if f != nil {
			lost.Reply = f.Reply
			lost.withCause(faultCause(f))
		}
		s.recordMessageRejection(lost)
	}
	return err
}

// store checks the message and queues it. It uses the server's timeout and ignores a client disconnect, which does
// not affect the outcome. The outcome is logged.
func (s *session) store() (mail.ID, *rejection) {
	s.storing.Store(true)
	defer s.storing.Store(false)
	t := &s.tx
	if r := t.body.finish(); r != nil {
		return 0, r
	}
	if r := s.checkGrant(); r != nil {
		return 0, r
	}
	confirmations := t.confirmations()
	routed, r := s.checkMessage()
	if r != nil {
		return 0, r
	}
	m := spool.Enqueue{Envelope: t.env, Targets: routed.targets, Size: t.body.size}
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.EnqueueTimeout)
	defer cancel()
	if r := s.attachCaseReplies(ctx); r != nil {
		return 0, r
	}
	a := spool.EnqueueFiltered{Enqueue: m, Copies: routed.copies, Received: t.received}
	a.AllOrNone = s.isUpstream() && !t.hasGroup() // RCPT cannot defer a full member alone
	a.Authenticated = t.senderAccount != ""
	t.adoptAddedMessageID(routed.copies)
	routed.arrival.Headers = t.identity
	msg := intake.Message{Mail: a, History: routed.arrival, Submission: routed.submission, Confirmations: confirmations}
	msg.Inbox = s.inboxSubmission()
	result, err := s.srv.deps.Queue.StoreMessage(ctx, msg, t.body.reader())
	if err != nil {
		return 0, s.storeFailure(err)
	}
	if d := result.Deferral; d != nil {
		return 0, reject(reasonLimit, d.Code, d.Status, d.Text).withCause(policy.Cause(result.DeferralCause))
	}
	if result.ID == 0 {
		r := s.srv.rejectionForTargets(&m, result)
		r.inHistory = true
		return 0, r
	}
	s.srv.metrics.messages.Inc()
	s.srv.metrics.bytes.Add(float64(m.Size))
	s.logQueued(&m, result, &routed.arrival)
	s.wakeQueues(ctx)
	return result.ID, nil
}

// storeFailure converts an error from checking or storing a message to a reply. It logs internal errors and
// timeouts.
func (s *session) storeFailure(err error) *rejection {
	if r := s.inboxRejection(err); r != nil {
		return r
	}
	r := toRejection(asTemporary(err))
	if r.reason == reasonInternal || errors.Is(err, context.DeadlineExceeded) {
		s.srv.log.Error("cannot store message", "client", s.clientName, "from", string(s.tx.env.From), "error", err)
	}
	return r
}

// logDataRefusal logs that a message was refused, for all recipients or for the recipient to.
func (s *session) logDataRefusal(to mail.Address, r mail.Reply, detail string) {
	r.Text = mail.HideContent(r.Text)
	s.srv.mailLog.RefusedMessage(s.clientName, s.tx.identity.MessageID, s.tx.env.From, to, r, mail.HideContent(detail))
}

func (s *session) logQueued(m *spool.Enqueue, result spool.EnqueueResult, a *history.Arrival) {
	queues := make([]string, 0, len(m.Targets))
	var reasons []string
	for i, t := range m.Targets {
		if i < len(result.Targets) && result.Targets[i].Refusal != spool.Accepted {
			continue
		}
		queues = append(queues, string(t.Queue))
		if !t.Queue.IsQuarantine() {
			continue
		}
		if reason := mail.HideContent(a.Decision(i).Reason); reason != "" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	if slices.ContainsFunc(result.Targets, spool.TargetResult.HasFailed) {
		s.srv.metrics.bounces.Inc()
	}
	for i, t := range result.Targets {
		if !t.HasFailed() || i >= len(m.Targets) {
			continue
		}
		t.Defers = false // the message was accepted, so this copy has bounced
		rej := s.srv.rejectionForTargets(&spool.Enqueue{Targets: m.Targets[i : i+1], Size: m.Size}, spool.EnqueueResult{Targets: []spool.TargetResult{t}})
		for _, r := range m.Targets[i].To {
			s.logDataRefusal(r.Address, rej.Reply, rej.detail)
		}
	}
	env := m.Envelope
	env.To = s.tx.to
	s.srv.mailLog.Queued(result.ID, s.clientName, s.tx.identity.MessageID, &env, m.Size, queues, strings.Join(reasons, "; "))
	for i, t := range result.Targets {
		if t.ID != 0 {
			env.To = m.Targets[i].To
			queue := []string{string(m.Targets[i].Queue)}
			s.srv.mailLog.Queued(t.ID, s.clientName, s.tx.identity.MessageID, &env, m.Size, queue, "a copy of "+result.ID.String())
		}
	}
}
