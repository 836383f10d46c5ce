package session

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxTLSOptionalScan is the maximum number of messages in a queue that are checked for "TLS-Required: No".
const maxTLSOptionalScan = 1000

// checkTLS reports whether the connection meets the TLS requirements of the message's sender and of the recipient
// domain (RFC 8689). If not, it defers or fails the job's recipients.
func (p *pipeline) checkTLS(j *job) bool {
	switch tls := j.msg.TLS; {
	case p.c.SkipPolicy && tls != mail.TLSOptional: // relaxTLSPolicy allowed this connection only for TLS-optional mail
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

// allTLSOptional reports whether an outbound queue holds only TLS-optional messages, such as TLS reports.
// Connections for such a queue are left out of TLS reports, or two servers would exchange reports forever (RFC 8460
// section 3).
func (a *attempt) allTLSOptional() bool {
	if !a.queue.IsOutbound() {
		return false
	}
	var err error
	scanned := 0
	for m := range a.deps.State.Messages(a.queue, 0, &err) {
		if scanned++; m.TLS != mail.TLSOptional || scanned == maxTLSOptionalScan {
			return false
		}
	}
	return scanned > 0
}

// relaxTLSPolicy makes the worker skip a domain's failed TLS policy if the queue has a TLS-optional message that is
// due. Such a message may be notifying the domain's postmaster of the failure. Other messages are still deferred.
// It reports whether the worker should reconnect.
func (w *worker) relaxTLSPolicy(connErr *smtpclient.ConnectError) bool {
	if !connErr.PolicyFailed || w.target.SkipPolicy || w.target.RequireTLS || w.a.isHalted() {
		return false
	}
	var err error
	scanned, now := 0, w.a.deps.Now()
	for m := range w.a.deps.State.Messages(w.a.queue, 0, &err) {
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
