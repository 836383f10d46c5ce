package api

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Removed mail and outbound mail outlive their account. If the login is reused, they stay visible to the
// provider only. See doc/design/api.md.

// removedBefore reports whether a trash record belongs to a former account with the login of a.
func removedBefore(a *directory.Account, r *spool.Removed) bool {
	return a.CreatedAfter(r.Message.Arrived) && r.At <= a.Created
}

// isFormer reports whether a trash record belongs to a former account whose login is in use again.
// If the account cannot be read, it assumes so.
func (s *Server) isFormer(r *spool.Removed) bool {
	login := r.Message.Queue.Login()
	if login == "" {
		return false
	}
	a, err := s.deps.Node.Directory().Account(login)
	return err != nil || removedBefore(a, r)
}

// senderOf returns the account that sent an outbound message, or "" if there is none or its login
// has been reused since.
func (s *Server) senderOf(m *spool.Message) mail.Login {
	if m.Sender == nil {
		return ""
	}
	if a, _ := s.deps.Node.Directory().Account(m.Sender.Login); a.CreatedAfter(m.Arrived) { // callers report a damaged account
		return ""
	}
	return m.Sender.Login
}

// refusesFormer reports whether a requeue must skip a message because that would give it to another
// customer. It counts the message as failed.
func (w *worker) refusesFormer(h *hit) bool {
	if w.cmd.Action != spool.ActRequeue || w.scope.formerAccount || h.removed == nil || !w.s.isFormer(h.removed) {
		return false
	}
	w.Seen++
	w.fail(fmt.Sprintf("%s: the message belongs to a former account with the login %s; "+
		"if the current account is the same customer, use \"bsmtpd queue requeue --former-account\"", h.ID, h.Queue.Login()))
	return true
}
