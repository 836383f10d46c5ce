package smtpd

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// QuotaReader reads how full an account is. Its methods are those of capacity.Reader.
type QuotaReader interface {
	Level(a *directory.Account, q spool.QueueName, size int64) (quota.Level, error)
	FitsWanted(login mail.Login, level quota.Level, size int64) (bool, error)
}

// checkQuota rejects or defers a recipient whose account or mailbox would exceed its quota. It checks the declared SIZE
// at RCPT, where the client can still report which recipient failed. The message counts as wanted until it is scanned.
func (h mxHandler) checkQuota(s *session, to mail.Address, res *recipient.Result) error {
	a := res.Holder()
	if res.Move == directory.MovedAway {
		return h.checkMovedQuota(s, to, a)
	}
	level, err := h.quota.Level(a, res.Queue(), s.tx.size+quota.AddedHeaderBytes)
	if err != nil {
		s.srv.log.Error("cannot read account usage", "account", string(a.Login), "error", err)
		return err
	}
	defers := h.limits().DefersWhenFull(a) && s.tx.size <= h.limits().QuotaOf(a)
	size := max(s.expectedSize(), 1)
	if defers { // a deferral after DATA could delay other recipients too; an empty account defers nothing
		size = max(size, min(s.tx.size+quota.AddedHeaderBytes, level.Limit))
	}
	fits, err := h.quota.FitsWanted(a.Login, level, size)
	if err != nil || fits {
		return err
	}
	// A complaint counts even if it cannot be stored, so the quota is left to DATA. That is safe only for a sole
	// recipient, whose rejection needs no bounce.
	isComplaint := to == s.tx.complaintRcpt && len(s.tx.to) == 0 && res.Expansion == nil
	if isComplaint {
		s.tx.overQuotaRcpt = to
		return nil
	}
	full := spool.TargetResult{Refusal: spool.OverQuota, Usage: level.Used - level.Returned, Quota: level.Limit, Defers: defers}
	return s.srv.overQuota(to, a.Login, s.tx.size, full)
}

// checkMovedQuota defers a recipient whose account has moved and has no room. The reply is never permanent, because
// this cluster's knowledge of the quota may be outdated.
func (h mxHandler) checkMovedQuota(s *session, to mail.Address, a *directory.Account) error {
	room, err := s.srv.deps.MovedHasRoom(a.Login, h.limits().QuotaOf(a))
	if err != nil || room {
		return asTemporary(err)
	}
	return reject(reasonQuota, 452, mail.Status{4, 2, 2}, fmt.Sprintf("<%s>: the mailbox is full; try again later", to))
}
