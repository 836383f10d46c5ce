package smtpd

import (
	"bsmtpd/quota"
	"bsmtpd/server/smtpd/strict"
)

// An upstream MX host (filter.upstream_mx) passes on mail that it has already accepted, so a permanent rejection
// would make it bounce the mail. It gets temporary replies instead, and keeps the mail queued (guarantee F19).

// isUpstream reports whether the client is an upstream MX host that is delivering to the MX listener. A client that
// has logged in is a customer, whatever its address.
func (s *session) isUpstream() bool { return s.fromUpstream && s.authClient == nil }

// softBounce returns the 4xx equivalent of a permanent rejection if the client is an upstream MX host, like
// soft_bounce in Postfix. Otherwise it returns r.
func (s *session) softBounce(r *rejection) *rejection {
	if r.Code < 500 || !s.isUpstream() {
		return r
	}
	soft := *r
	soft.Reply = strict.SoftBounce(r.Reply)
	return &soft
}

// expectedSize returns the size in bytes that must fit in a recipient's quota at RCPT. An upstream MX host's message
// is stored for all recipients or none, so an account that is too full for the added headers must be deferred at
// RCPT, where that does not delay the other accounts.
func (s *session) expectedSize() int64 {
	if s.isUpstream() && s.tx.size > 0 {
		return s.tx.size + quota.AddedHeaderBytes
	}
	return s.tx.size
}
