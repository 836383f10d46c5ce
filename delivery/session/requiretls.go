package session

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// maxTLSOptionalScan is the maximum number of messages in a queue that are checked for "TLS-Required: No".
const maxTLSOptionalScan = 1000

// allTLSOptional reports whether an outbound queue holds only TLS-optional messages, such as TLS reports.
// Connections for such a queue are left out of TLS reports, or two servers would exchange reports forever (RFC 8460
// section 3).
func (e *env) allTLSOptional() bool {
	if !e.queue.IsOutbound() {
		return false
	}
	var err error
	scanned := 0
	for m := range e.State.Messages(e.queue, 0, &err) {
		if scanned++; m.TLS != mail.TLSOptional || scanned == maxTLSOptionalScan {
			return false
		}
	}
	return scanned > 0
}

// relaxTLSPolicy returns a target that skips a domain's failed TLS policy if the queue has a TLS-optional message that is
// due, and otherwise nil. Such a message may be notifying the domain's postmaster of the failure. Other messages are still
// deferred.
func (e *env) relaxTLSPolicy(t *target, connErr *smtpclient.ConnectError) *target {
	if !connErr.PolicyFailed || t.SkipPolicy || t.RequireTLS || e.isHalted() {
		return nil
	}
	var err error
	scanned, now := 0, e.Now()
	for m := range e.State.Messages(e.queue, 0, &err) {
		if m.TLS == mail.TLSOptional && m.Hold == nil && m.RetryAt <= now {
			relaxed := &target{t.Target, mail.Reply{Code: 451, Status: mail.Status{4, 7, 5}, Text: connErr.Error()}}
			relaxed.SkipPolicy = true
			return relaxed
		}
		if scanned++; scanned == maxTLSOptionalScan {
			break
		}
	}
	return nil
}
