package smtpd

import (
	"bsmtpd/account/inbox"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A message from an emergency inbox is an internal submission with a copy for its author. One command stores both, so
// neither exists without the other.

// inboxSubmission returns the description of a message from an emergency inbox, or nil for other mail.
func (s *session) inboxSubmission() *inbox.Submission {
	if s.internal == nil {
		return nil
	}
	return s.internal.fromInbox
}

// addAuthorCopy adds the envelope sender as a recipient in the submitter's queue. The copy follows no forward, and has
// the headers of the outbound copies, so that the customer's server can verify its DKIM signature. It gets no delay
// warning, from which the author would conclude that the message has not been sent.
func (t *transaction) addAuthorCopy(routed *routedMessage) {
	c := spool.Copy{PrependHeaders: t.submitted.Copy.PrependHeaders}
	author := mail.Recipient{Address: t.env.From, Notify: mail.NotifyFailure}
	routed.add(spool.AccountQueue(t.submitter.Login), author, c, history.Decision{})
}

// inboxRejection returns the reply if storing has failed with a refusal of an emergency inbox, and otherwise nil. It
// also passes the error to Submit, because an SMTP reply cannot carry its code.
func (s *session) inboxRejection(err error) *rejection {
	if s.inboxSubmission() == nil {
		return nil
	}
	switch mail.CodeOf(err) {
	case mail.CodeInboxSendLimit, mail.CodeInboxCopyOverQuota, mail.CodeLinkExpired:
		s.internal.refusal.Store(&err)
		return reject(reasonLimit, 451, mail.Status{4, 7, 0}, causeText(err)).withCause(policy.LimitCause(false))
	}
	return nil
}
