package queues

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Removed mail and outbound mail outlive their account. If the login is reused, they stay visible to the
// provider only. See doc/design/api.md.

// IsFromFormerAccount reports whether a trash record belongs to a former account with the login of a.
func IsFromFormerAccount(a *directory.Account, r *spool.TrashEntry) bool {
	return a.CreatedAfter(r.Message.Arrived) && r.At <= a.Created
}

// isFormer reports whether a trash record belongs to a former account whose login is in use again.
// If the account cannot be read, it assumes so.
func (s *Search) isFormer(r *spool.TrashEntry) bool {
	login := r.Message.Queue.Login()
	if login == "" {
		return false
	}
	a, err := s.Node.Directory().Account(login)
	return err != nil || IsFromFormerAccount(a, r)
}

// SenderAccount returns the account that sent an outbound message, or "" if there is none or its login
// has been reused since.
func SenderAccount(dir directory.Reader, m *spool.Message) mail.Login {
	if m.Sender == nil {
		return ""
	}
	if a, _ := dir.Account(m.Sender.Login); a.LocalAfter(m.Arrived) { // callers report a damaged account
		return ""
	}
	return m.Sender.Login
}

// rejectFormer reports whether a requeue must skip a message because that would give it to another
// customer. It counts the message as failed.
func (w *actionWorker) rejectFormer(h *Hit) bool {
	if w.cmd.Action != spool.ActRequeue || w.scope.formerAccount || h.trash == nil || !w.h.Search.isFormer(h.trash) {
		return false
	}
	w.Seen++
	w.Fail(fmt.Sprintf("%s: the message belongs to a former account with the login %s; "+
		"if the current account is the same customer, use \"bsmtpd queue requeue --former-account\"", h.ID, h.Queue.Login()))
	return true
}
