package machine

import (
	"slices"
	"time"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file has what follows from a charge to an account that is nearly full: evicting spam, and recording that a
// warning is due or that a message was refused.

// rewarnInterval is the least time between two critical warnings about pushed mail beside a full mailbox. Such an account
// never drops far enough for the usual hysteresis.
const rewarnInterval = 24 * time.Hour

// quotaState is what a command knows about its charges.
type quotaState struct {
	isIgnored bool                       // see allowOverQuota
	isWanted  func(spool.QueueName) bool // reports whether the command's mail for a queue may evict spam; nil if none may
	pending   []pendingCharge
	evicting  bool
}

// pendingCharge is a charge whose consequences wait for the end of the command, because the command may still refuse the
// message and refund it.
type pendingCharge struct {
	account *directory.Account
	queue   spool.QueueName
	excess  int64 // bytes of spam that must be evicted
}

func (tx *txn) capacity() capacity.Reader {
	return capacity.Reader{R: tx.Tx, Limits: tx.settings.Limits, Protocol: tx.Protocol}
}

// admit reports whether a message fits the level of q, if necessary after finishCharges has evicted spam. It must be
// called before the charge.
func (tx *txn) admit(a *directory.Account, q spool.QueueName, level quota.Level, size int64) (fits bool, err error) {
	excess := level.Excess(size)
	isTracked := tx.Since(capacity.Version) && !tx.quota.isIgnored // a warning must not cause the next one
	if !isTracked || level.HasAmpleRoom(size) {
		return excess == 0, nil
	}
	isFirst := !slices.ContainsFunc(tx.quota.pending, func(c pendingCharge) bool { return c.account.Login == a.Login })
	if isFirst { // the usage may have dropped since the last warning
		if err := tx.updateWarning(a, 0); err != nil {
			return false, err
		}
	}
	fits = excess == 0
	if !fits && tx.quota.isWanted != nil && tx.quota.isWanted(q) {
		if fits, err = tx.capacity().FitsWanted(a.Login, level, size); err != nil {
			return false, err
		}
		if !fits && size <= level.Limit {
			return false, tx.updateWarning(a, size)
		}
	}
	if fits {
		tx.quota.pending = append(tx.quota.pending, pendingCharge{a, q, excess})
	}
	return fits, nil
}

// finishCharges evicts the spam that the command's messages displace, and records the warnings that they cause.
func (tx *txn) finishCharges() error {
	pending := tx.quota.pending
	tx.quota = quotaState{evicting: true}
	for i, c := range pending {
		isSameAccount := func(other pendingCharge) bool { return other.account.Login == c.account.Login }
		if slices.ContainsFunc(pending[:i], isSameAccount) {
			continue
		}
		for _, later := range pending[i+1:] { // its excess includes the earlier charges
			if isSameAccount(later) {
				c.excess = max(c.excess, later.excess)
			}
		}
		if c.excess > 0 {
			if err := folders.EvictJunk(&tx.Txn, c.account.Login, c.excess, tx.settings.Limits.DeletedLimit()); err != nil {
				return err
			}
		}
		if err := tx.updateWarning(c.account, 0); err != nil {
			return err
		}
	}
	return nil
}

// updateWarning records that a warning is due if an account has reached a higher threshold, or else that it has dropped
// to a lower one. refused is the size of a message that the account has just refused, or 0.
func (tx *txn) updateWarning(a *directory.Account, refused int64) error {
	level, err := tx.capacity().WarningLevel(a)
	if err != nil {
		return mail.IgnoreUndecodable(err)
	}
	old, err := quota.LastWarning(tx.Tx, a.Login)
	if err != nil {
		return err
	}
	w := old
	if level.IsMailbox && tx.Now.Sub(w.At) >= rewarnInterval {
		w.OfMailbox = w.Threshold == quota.CriticalPercent
	}
	warned := w.Warned(level)
	switch threshold := quota.Threshold(level.Used, level.Limit, warned); {
	case threshold > max(warned, w.Due):
		w.Due = threshold
		w.DueLevel = level
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectQuota, Login: a.Login})
	case threshold < w.Threshold:
		w.Threshold = threshold
		w.At = tx.Now
		if err := publishQuotaThreshold(tx, a.Login, threshold); err != nil {
			return err
		}
	}
	if refused > 0 {
		w.RefusedAt = tx.Now
		w.RefusedSize = refused
	}
	if w == old {
		return nil
	}
	return quota.SetWarning(tx.Tx, a.Login, w)
}

// recordQuotaRefusal records that RCPT has refused a message for lack of room. size is 0 if it is unknown.
func (tx *txn) recordQuotaRefusal(login mail.Login, size int64) error {
	state, err := tx.moveState(login)
	if err != nil || state.IsFrozen() {
		return err
	}
	a, err := tx.directory().Account(login)
	if err != nil || a == nil {
		return mail.IgnoreUndecodable(err)
	}
	return tx.updateWarning(a, size)
}
