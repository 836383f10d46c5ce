package session

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxTLSOptionalScan is how many messages of a queue are looked at for one that goes nevertheless.
const maxTLSOptionalScan = 1000

// checkTLS reports whether a message may go over a connection as its sender and the recipient's domain
// want it to travel (RFC 8689). Who is wrong here gets his answer.
func (p *pipeline) checkTLS(j *job) bool {
	switch tls := j.msg.TLS; {
	case p.c.SkipPolicy && tls != mail.TLSOptional: // l.loosen has made it for others
		p.recordLocal(j, j.uniformResults(spool.Deferred, p.policyReply))
		return false
	case tls == mail.TLSRequired:
		if connErr := p.c.CheckRequireTLS(p.self); connErr != nil {
			p.recordLocal(j, j.uniformResults(replyStatus(connErr.Reply), connErr.Reply))
			return false
		}
	}
	return true
}

// allTLSOptional reports a queue in which there is nothing but mail that may tell of broken TLS. Connections for
// that are not reported, or two servers write to each other for ever (RFC 8460 section 3).
func (s *Session) allTLSOptional() bool {
	if !s.queue.IsOutbound() {
		return false
	}
	var err error
	scanned := 0
	for m := range s.deps.State.Messages(s.queue, 0, &err) {
		if scanned++; m.TLS != mail.TLSOptional || scanned == maxTLSOptionalScan {
			return false
		}
	}
	return scanned > 0
}

// relaxTLSPolicy lets those messages go that are to arrive whatever is wrong with a domain's TLS, where that
// keeps the others back: they may tell its postmaster. false: there are none.
func (w *worker) relaxTLSPolicy(connErr *smtpclient.ConnectError) bool {
	if !connErr.PolicyFailed || w.target.SkipPolicy || w.target.RequireTLS || w.s.isHalted() {
		return false
	}
	var err error
	scanned, now := 0, w.s.deps.Now()
	for m := range w.s.deps.State.Messages(w.s.queue, 0, &err) {
		if m.TLS == mail.TLSOptional && m.Hold == nil && m.RetryAt <= now {
			w.target.SkipPolicy = true
			w.policyReply = mail.Reply{Code: 451, Status: mail.Status{4, 7, 5}, Text: smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)}
			return true
		}
		if scanned++; scanned == maxTLSOptionalScan {
			break
		}
	}
	return false
}
