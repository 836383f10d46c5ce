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

	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/intake"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Data implements smtp.Session: it takes a message, by DATA or by BDAT, and
// stores it. It reads the content from the session's strict.Conn, which has
// looked through it; where that found a fault, the client hears of it from there.
func (s *session) Data(io.Reader) (err error) {
	defer s.caught(&err)
	s.told = nil
	s.idle.Store(0)
	defer func() { s.idle.Store(time.Now().UnixNano()) }()
	if err := s.receive(s.conn.Body()); err != nil {
		s.tx.body.close() // the rest of the message may take long to come
		return s.broken(err)
	}
	s.tap.RecordData(s.tx.body.size)
	if s.tx.proof != "" {
		return s.prove()
	}
	ended := time.Now()
	id, refused := s.store()
	s.srv.m.accept.Observe(time.Since(ended).Seconds())
	if refused != nil {
		return s.broken(refused)
	}
	s.messages++
	s.tap.CountMessage("idle")
	s.srv.deps.Board.Inc(smtptrace.In)
	s.refused, s.noted = 0, 0
	return &smtp.SMTPError{Code: 250, EnhancedCode: smtp.EnhancedCode{2, 0, 0}, Message: queuedAs + id.String()}
}

// queuedAs stands before the ID in the answer to a message.
const queuedAs = "queued as "

// receive reads the message into the body, behind its Received field.
func (s *session) receive(r io.Reader) error {
	t := &s.tx
	t.header = header{maxBytes: int(s.set.MaxHeader), maxHops: s.set.MaxHops, forged: s.srv.deps.Filter.IsForgedHeader}
	if s.leaves() {
		t.header.forged = nil
	}
	if t.who != nil {
		t.header.by = fmt.Appendf(nil, "by %s with ", s.srv.deps.Hostname)
		t.header.customer = true
	}
	if r := t.body.open(&s.srv.bodies, s.shared, s.trace().appendTo(s.space[:0])); r != nil {
		return r
	}
	err := s.receiveHeader(r)
	for err == nil {
		p, refused := t.body.space()
		if refused != nil {
			return refused
		}
		var n int
		n, err = r.Read(p)
		t.body.took(n)
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// receiveHeader reads the header, and what comes with its end. Octets of a line wait until
// it is known whether something must stand before it. The error may be io.EOF.
func (s *session) receiveHeader(r io.Reader) error {
	t, held := &s.tx, 0
	for !t.header.past {
		n, err := r.Read(s.space[held:])
		if err != nil && err != io.EOF {
			return err
		}
		p := s.space[:held+n]
		for len(p) > 0 {
			n, missing, refused := t.header.take(p, err != nil || len(p) == len(s.space))
			if refused == nil {
				refused = t.body.add(p[:n])
			}
			if refused == nil {
				refused = t.body.add([]byte(missing))
			}
			n += t.header.drop
			if refused == nil && t.header.past {
				refused, n = t.body.add(p[n:]), len(p)
			}
			if refused != nil {
				return refused
			}
			if p = p[n:]; n == 0 && missing == "" {
				break
			}
		}
		held = copy(s.space[:], p)
		if err != nil {
			return err
		}
	}
	return nil
}

// brokeOff stands in the history of whoever was to get a message that has not come to its end. Where each of
// somebody's large ones does so, the line between has a fault, and who looks for them learns that they did begin.
const brokeOff = "connection lost before the end of the message"

// broken logs why there will be no message and says what go-smtp is to answer.
func (s *session) broken(err error) error {
	var r *refusal
	var f *strict.Fault
	switch {
	case errors.As(err, &r):
		s.srv.mailLog.Refused(s.name, "data", s.tx.env.From, s.onlyRecipient(), r.Reply, r.why)
		if !r.inHistory {
			s.rememberAll(r.Reply, r.why)
		}
		s.denied(s.tx.env.From, s.onlyRecipient(), r.Reply)
		s.logged = true
		return s.say(r)
	case errors.As(err, &f) && !f.HangUp:
		s.srv.mailLog.Refused(s.name, "data", s.tx.env.From, s.onlyRecipient(), f.Reply, "")
		s.rememberAll(f.Reply, "")
		s.logged = true
	case errors.Is(err, strict.ErrReset):
	default:
		s.srv.log.Info("message transfer aborted; nothing was stored", "client", s.name, "from", string(s.tx.env.From), "error", err)
		r := mail.Reply{} // nobody was there to hear one
		if f != nil {
			r = f.Reply
		}
		s.rememberAll(r, brokeOff)
	}
	return err
}

// store hands the message to the spool, when the rules have looked at it. The time it may take is the server's and
// not the client's: a client that has left changes nothing about the outcome,
// which is in the log.
func (s *session) store() (mail.ID, *refusal) {
	s.storing.Store(true)
	defer s.storing.Store(false)
	t := &s.tx
	if r := t.body.finish(); r != nil {
		return 0, r
	}
	if r := s.checkGrant(); r != nil {
		return 0, r
	}
	found, r := s.looked()
	if r != nil {
		return 0, r
	}
	m := spool.Enqueue{Envelope: t.env, Targets: found.targets, Size: t.body.size}
	ctx, cancel := context.WithTimeout(context.Background(), s.set.EnqueueTimeout)
	defer cancel()
	a := spool.EnqueueFiltered{Enqueue: m, Copies: found.copies}
	got, err := s.srv.deps.Queue.StoreMessage(ctx, intake.Message{Mail: a, History: found.arrival, Submission: found.sent}, t.body.reader())
	if err != nil {
		return 0, s.notStored(err)
	}
	if got.Deferral != nil {
		return 0, refuse(reasonLimit, got.Deferral.Code, got.Deferral.Status, got.Deferral.Text)
	}
	if got.ID == 0 {
		r := s.srv.refusalOfTargets(&m, got)
		r.inHistory = true
		return 0, r
	}
	s.srv.m.messages.Inc()
	s.srv.m.bytes.Add(float64(m.Size))
	s.logQueued(&m, got, &found.arrival)
	s.wakeUp(ctx)
	return got.ID, nil
}

// notStored is the answer to an error, which is logged where it is the server's.
func (s *session) notStored(err error) *refusal {
	r := refusalOf(passing(err))
	if r.reason == reasonInternal || errors.Is(err, context.DeadlineExceeded) {
		s.srv.log.Error("cannot store message", "client", s.name, "from", string(s.tx.env.From), "error", err)
	}
	return r
}

func (s *session) logQueued(m *spool.Enqueue, got spool.EnqueueResult, a *history.Arrival) {
	queues := make([]string, 0, len(m.Targets))
	var why []string
	for i, t := range m.Targets {
		if i < len(got.Targets) && got.Targets[i].Refusal != spool.Accepted {
			continue
		}
		queues = append(queues, string(t.Queue))
		if reason := a.Decision(i).Reason; t.Queue.IsQuarantine() && reason != "" && !slices.Contains(why, reason) {
			why = append(why, reason)
		}
	}
	if len(queues) < len(m.Targets) {
		s.srv.m.bounces.Inc()
	}
	for i, t := range got.Targets {
		if t.Refusal == spool.Accepted || i >= len(m.Targets) {
			continue
		}
		one := s.srv.refusalOfTargets(&spool.Enqueue{Targets: m.Targets[i : i+1], Size: m.Size}, spool.EnqueueResult{Targets: got.Targets[i : i+1]})
		for _, r := range m.Targets[i].To {
			s.srv.mailLog.Refused(s.name, "data", m.Envelope.From, r.Address, one.Reply, one.why)
		}
	}
	env := m.Envelope
	env.To = s.tx.to
	s.srv.mailLog.Queued(got.ID, s.name, &env, m.Size, queues, strings.Join(why, "; "))
}
