// Package capacity decides whether an account has room for a message. It combines the account's usage and quota with
// its domains and its Junk folder, so that RCPT, the state machine, the warnings and the status follow one rule. It is
// a state package.
package capacity

import (
	"iter"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Version is the protocol version from which a mailbox leaves room for pushed mail, spam gives way to wanted mail, an
// account that defers never bounces, and messages trigger quota warnings.
const Version = 26

// pushShare is the divisor for the part of the quota that a mailbox leaves to the account's pushed domains.
const pushShare = 10

// refusalLifetime is how long a refused message counts for Reader.Refusing.
const refusalLifetime = 24 * time.Hour

// Reader reads how full accounts are.
type Reader struct {
	R        kv.Reader
	Limits   directory.Limits
	Protocol int // the version whose rules apply
}

// Level returns the usage and the limit that apply to a message of size bytes for q, which is the queue or the mailbox
// of a. If there is ample room for the message, it returns the plain usage and quota, which need only one read.
func (r Reader) Level(a *directory.Account, q spool.QueueName, size int64) (quota.Level, error) {
	level, err := r.Whole(a)
	if err != nil || level.HasAmpleRoom(size) {
		return level, err
	}
	if !q.IsAccount() {
		return r.Mailbox(a)
	}
	level.Returned, err = quota.Reader{R: r.R}.ReturnedBytes(a.Login)
	return level, err
}

// Whole returns an account's usage and quota.
func (r Reader) Whole(a *directory.Account) (quota.Level, error) {
	usage, err := quota.Get(r.R, a.Login)
	return quota.Level{Used: usage.Bytes, Limit: r.Limits.QuotaOf(a)}, err
}

// Mailbox returns the usage and the limit that apply to an account's mailbox.
func (r Reader) Mailbox(a *directory.Account) (quota.Level, error) {
	level, err := r.Whole(a)
	if err != nil || r.Protocol < Version {
		return level, err
	}
	isPushed, err := directory.Reader{R: r.R}.HasPushedDomain(a.Login)
	if err != nil || !isPushed {
		return level, err
	}
	mailbox, _, err := spool.Reader{R: r.R}.Queue(spool.MailboxQueue(a.Login))
	if err != nil {
		return level, mail.IgnoreUndecodable(err)
	}
	reserved := level.Limit / pushShare
	queued := level.Used - mailbox.Bytes
	return quota.Level{Used: level.Used - min(queued, reserved), Limit: level.Limit - reserved, IsMailbox: true}, nil
}

// WarningLevel returns the level that warnings follow. That is the mailbox's if it is fuller than the whole account,
// until the account is about to refuse pushed mail too.
func (r Reader) WarningLevel(a *directory.Account) (quota.Level, error) {
	whole, err := r.Whole(a)
	isCritical := quota.Threshold(whole.Used, whole.Limit, 0) == quota.CriticalPercent
	if err != nil || whole.HasAmpleRoom(0) || isCritical {
		return whole, err
	}
	mailbox, err := r.Mailbox(a)
	if mailbox.Percent() > whole.Percent() {
		return mailbox, err
	}
	return whole, err
}

// FitsWanted reports whether wanted mail of size bytes fits an account at the given level, if necessary after evicting
// spam; see folders.EvictJunk.
func (r Reader) FitsWanted(login mail.Login, level quota.Level, size int64) (bool, error) {
	excess := level.Excess(size)
	if excess == 0 {
		return true, nil
	}
	if r.Protocol < Version || size > level.Limit {
		return false, nil
	}
	junk, err := folders.Reader{R: r.R}.OldestJunk(login, excess)
	return len(junk) > 0, err
}

// Refusing yields the accounts and user mailboxes that refuse mail, in login order. They are full, or still have no
// room for a message that they have recently refused.
func (r Reader) Refusing(now mail.Time, err *error) iter.Seq[mail.Login] {
	return func(yield func(mail.Login) bool) {
		for login, w := range (quota.Reader{R: r.R}).Warnings(err) {
			var size int64
			if now.Sub(w.RefusedAt) < refusalLifetime {
				size = w.RefusedSize
			}
			if size == 0 && max(w.Threshold, w.Due) < quota.CriticalPercent {
				continue
			}
			if r.refuses(login, max(size, 1)) && !yield(login) {
				return
			}
		}
	}
}

// refuses reports whether an open account has no room for size bytes in its mailbox, which never has more room than its
// queue. An unreadable account does not count.
func (r Reader) refuses(login mail.Login, size int64) bool {
	dir := directory.Reader{R: r.R}
	a, _ := dir.Account(login)
	if a == nil || a.Inactive != "" || a.Removed != 0 || dir.IsFrozen(login) {
		return false
	}
	level, err := r.Level(a, spool.MailboxQueue(login), size)
	if err != nil {
		return false
	}
	fits, err := r.FitsWanted(login, level, min(size, level.Limit))
	return err == nil && !fits
}
