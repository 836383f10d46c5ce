package smtpd

import (
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file records rejected and deferred attempts in the message history. Accepted attempts are recorded when the
// message is stored.

// readIdentity reads the fields that the history keeps from the message header, which must be in the body buffer. It
// runs before the rest of the message arrives, so that a message that is too large or incomplete can be traced too.
func (s *session) readIdentity() *rejection {
	t := &s.tx
	if r := t.body.finish(); r != nil {
		return r
	}
	keepSubject := s.srv.deps.KeepSubjects != nil && s.srv.deps.KeepSubjects()
	t.identity = history.NewHeaders(mimeparse.ReadIdentityAndFrom(t.body.reader(), keepSubject))
	return nil
}

// adoptAddedMessageID records the Message-ID that the outbound checks added to a submission without that header.
func (t *transaction) adoptAddedMessageID(copies []spool.Copy) {
	for i := 0; i < len(copies) && t.identity.MessageID == ""; i++ {
		if copies[i].Sender != nil {
			t.identity.MessageID, _ = mimeparse.ReadIdentity(strings.NewReader(copies[i].PrependHeaders), false)
		}
	}
}

// newAttempt returns a history record with what is known of the client and the message.
func (s *session) newAttempt() history.Attempt {
	return history.Attempt{Client: s.client, Helo: s.helo, From: s.tx.env.From, Headers: s.tx.identity}
}

// recordRejection records a rejection before DATA. to is empty unless a recipient was rejected.
func (s *session) recordRejection(from, to mail.Address, r *rejection) {
	if s.srv.deps.OnRejected == nil {
		return
	}
	a := s.newAttempt()
	a.From = from
	if submitter := s.tx.submitter; submitter != nil {
		a.Login, a.Outbound = submitter.Login, true
	}
	if to != "" {
		if parsed, err := s.parseRecipient(string(to)); err == nil { // to is still the client's raw input
			to = parsed
		}
		a.To = []mail.Address{to}
		if d, err := s.srv.deps.Directory.Lookup(to); err == nil && (d.Kind == directory.Customer || d.Kind == directory.Mailbox) {
			a.Login, a.Outbound = d.Holder().Login, false
		}
	}
	s.recordAttempt(a, r)
}

// recordMessageRejection records the rejection of a whole message in the history of each affected customer.
func (s *session) recordMessageRejection(r *rejection) {
	if s.srv.deps.OnRejected == nil || len(s.tx.to) == 0 { // an SRS probe or a relay test has no queue
		return
	}
	for _, t := range s.tx.targets() {
		s.recordTargetRejection(&t, r)
	}
}

func (s *session) recordTargetRejection(t *spool.Target, r *rejection) {
	a := s.newAttempt()
	a.Login, a.Size = t.Queue.Login(), s.tx.body.size
	if submitter := s.tx.submitter; submitter != nil && t.Queue.IsOutbound() {
		a.Login, a.Outbound = submitter.Login, true
	}
	for _, to := range t.To {
		a.To = append(a.To, to.Address)
	}
	if s.tx.filterDecisions != nil {
		own, found := s.tx.filterDecisions[a.Login]
		if !found { // the message was deferred for another account
			own.Cause = policy.CauseTempFailure
		}
		r = &rejection{Reply: r.Reply, detail: own.Reason, cause: own.CauseRecord()}
	}
	s.recordAttempt(a, r)
}

func (s *session) recordAttempt(a history.Attempt, r *rejection) {
	a.Verdict = history.Reject
	if r.Code == 0 || r.Temporary() {
		a.Verdict = history.Defer
	}
	if r.Code != 0 {
		a.Reply = r.String()
	}
	a.Cause = r.cause
	if a.Reason = r.detail; r.detail == "" {
		a.Reason = withoutAddress(r.Text) // attempts are aggregated by reason
	}
	s.srv.deps.OnRejected(a)
}
