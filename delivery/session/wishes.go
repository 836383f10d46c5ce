package session

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxLooked is how many messages of a queue are looked at for one that goes nevertheless.
const maxLooked = 1000

// fitting reports whether a message may go over a connection as its sender and the recipient's domain
// want it to travel (RFC 8689). Who is wrong here gets his answer.
func (p *pipe) fitting(j *job) bool {
	switch tls := j.msg.TLS; {
	case p.c.SkipPolicy && tls != mail.TLSOptional: // l.loosen has made it for others
		p.local(j, j.all(spool.Deferred, p.unsafe))
		return false
	case tls == mail.TLSRequired:
		if ref := p.c.CheckRequireTLS(p.self); ref != nil {
			p.local(j, j.all(fateOf(ref.Reply), ref.Reply))
			return false
		}
	}
	return true
}

// quiet reports a queue in which there is nothing but mail that may tell of broken TLS. Connections for
// that are not reported, or two servers write to each other for ever (RFC 8460 section 3).
func (s *Session) quiet() bool {
	if !s.queue.IsOutbound() {
		return false
	}
	var err error
	looked := 0
	for m := range s.deps.Rows.Messages(s.queue, 0, &err) {
		if looked++; m.TLS != mail.TLSOptional || looked == maxLooked {
			return false
		}
	}
	return looked > 0
}

// loosen lets those messages go that are to arrive whatever is wrong with a domain's TLS, where that
// keeps the others back: they may tell its postmaster. false: there are none.
func (l *lane) loosen(ref *smtpclient.ConnectError) bool {
	if !ref.PolicyFailed || l.t.SkipPolicy || l.t.RequireTLS || l.s.halted() {
		return false
	}
	var err error
	looked, now := 0, l.s.deps.Now()
	for m := range l.s.deps.Rows.Messages(l.s.queue, 0, &err) {
		if m.TLS == mail.TLSOptional && m.Hold == nil && m.RetryAt <= now {
			l.t.SkipPolicy = true
			l.unsafe = mail.Reply{Code: 451, Status: mail.Status{4, 7, 5}, Text: smtpclient.Printable(ref.Error(), spool.MaxReplyTextBytes)}
			return true
		}
		if looked++; looked == maxLooked {
			break
		}
	}
	return false
}
