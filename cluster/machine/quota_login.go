package machine

import (
	"fmt"
	"math"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// The rules in which several deciders have a part. None of them knows the others: what a
// message costs its account, which queue a login is about, and what must be gone before an
// account may go, is said here.

// EnqueueFiltered is a message that the filter has let in.
type EnqueueFiltered struct {
	Message spool.EnqueueFiltered `cbor:"1,keyasint"`
	History history.Arrival       `cbor:"2,keyasint"`
}

// Unfiltered is the message as builds take it that know no filter: to the customer, and not into
// his quarantine. answer makes of the reply to it one for the targets of c.
func (c *EnqueueFiltered) Unfiltered() (plain spool.Enqueue, mapResult func(spool.EnqueueResult) spool.EnqueueResult) {
	plain = c.Message.Enqueue
	plain.Targets = nil
	targetIndex := make([]int, len(c.Message.Enqueue.Targets)) // in m.Targets
	for i, t := range c.Message.Enqueue.Targets {
		if t.Queue.IsQuarantine() {
			t.Queue = spool.AccountQueue(t.Queue.Login())
		}
		if targetIndex[i] = slices.IndexFunc(plain.Targets, func(o spool.Target) bool { return o.Queue == t.Queue }); targetIndex[i] >= 0 {
			plain.Targets[targetIndex[i]].To = append(slices.Clip(plain.Targets[targetIndex[i]].To), t.To...)
		} else {
			targetIndex[i] = len(plain.Targets)
			plain.Targets = append(plain.Targets, t)
		}
	}
	return plain, func(out spool.EnqueueResult) spool.EnqueueResult {
		results := make([]spool.TargetResult, len(targetIndex))
		for i := range results {
			if targetIndex[i] < len(out.Targets) {
				results[i] = out.Targets[targetIndex[i]]
			}
		}
		out.Targets = results
		return out
	}
}

// charge is the quota's answer for the spool: the limit is the account's at this
// moment of the log. What the filter keeps from a customer does not fill his mailbox.
func (tx *txn) charge(q spool.QueueName, size int64) (spool.TargetResult, error) {
	login := q.Login()
	a, err := directory.Reader{R: tx.Tx}.Account(login)
	if err != nil {
		return spool.TargetResult{}, err
	}
	if a == nil {
		return spool.TargetResult{Refusal: spool.NoAccount}, nil
	}
	if q.IsQuarantine() {
		return spool.TargetResult{}, nil
	}
	limit := tx.settings.Limits.QuotaOf(a)
	ok, err := quota.Charge(tx.Tx, login, size, limit)
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		if err := tx.recountUsage(login, err); err != nil {
			return spool.TargetResult{}, err
		}
		ok, err = quota.Charge(tx.Tx, login, size, limit)
	}
	if err != nil || ok {
		return spool.TargetResult{}, err
	}
	u, err := quota.Get(tx.Tx, login)
	return spool.TargetResult{Refusal: spool.OverQuota, Usage: u.Bytes, Quota: limit}, err
}

// notifyProblems queues a letter to people whose queues are stuck, and perhaps full: their room is
// charged and not asked for.
func notifyProblems(tx *txn, c spool.NotifyProblems, body []byte) (spool.EnqueueResult, error) {
	tx.allowOverQuota()
	return c.Apply(&tx.Txn, body)
}

// allowOverQuota lets what comes in full accounts, too.
func (tx *txn) allowOverQuota() {
	charge := tx.Charge
	tx.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		res, err := charge(q, size)
		if err != nil || res.Refusal != spool.OverQuota {
			return res, err
		}
		_, err = quota.Charge(tx.Tx, q.Login(), size, math.MaxInt64)
		return spool.TargetResult{}, err
	}
}

// SendQuotaWarning tells a customer that his mail has reached a mark of his quota (quota.Threshold), or notes that
// there is room again: then there is no letter.
type SendQuotaWarning struct {
	Login     mail.Login    `cbor:"1,keyasint"`
	Threshold int           `cbor:"2,keyasint,omitempty"`
	Notice    spool.Enqueue `cbor:"3,keyasint"` // without Targets: nobody can be told
}

func (c SendQuotaWarning) notice() (notice, error) { return newNotice(c.Notice, "a quota warning") }

// record stores the mark. It returns mail.NotFound if the mark is outdated or already recorded.
func (c SendQuotaWarning) record(tx *txn) (send bool, err error) {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Login)
	if err != nil {
		return false, err
	}
	if a == nil {
		return false, quota.NoWarningDueError(c.Login, c.Threshold)
	}
	usage, err := quota.Get(tx.Tx, c.Login)
	if err != nil {
		return false, err
	}
	last, err := quota.LastWarning(tx.Tx, c.Login)
	if err != nil {
		return false, err
	}
	if threshold := quota.Threshold(usage.Bytes, tx.settings.Limits.QuotaOf(a), last.Threshold); threshold != c.Threshold || threshold == last.Threshold {
		return false, quota.NoWarningDueError(c.Login, c.Threshold)
	}
	if err := publishQuotaThreshold(tx, c); err != nil {
		return false, err
	}
	return c.Threshold >= last.Threshold, quota.SetWarning(tx.Tx, c.Login, quota.Warning{Threshold: c.Threshold, At: tx.Now})
}

// refund gives room back. What it is for has left the rows before, so a damaged
// usage is made anew of what is there.
func (tx *txn) refund(q spool.QueueName, bytes, messages int64) error {
	if q.IsQuarantine() {
		return nil
	}
	login := q.Login()
	err := quota.Refund(tx.Tx, login, bytes, messages)
	if mail.KindOf(err) != mail.Broken || kv.IsDamage(err) {
		return err
	}
	return tx.recountUsage(login, err)
}

// recountUsage makes the usage of an account anew from its messages.
func (tx *txn) recountUsage(login mail.Login, cause error) error {
	bytes, messages, err := spool.Reader{R: tx.Tx}.Usage(login)
	if err != nil {
		return err
	}
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectDamaged, Queue: spool.AccountQueue(login), Login: login,
		Text: "quota usage recalculated: " + cause.Error()})
	return quota.Set(tx.Tx, login, quota.Usage{Bytes: bytes, Messages: messages})
}

func applyLogin(tx *txn, c directory.Event) (directory.EventResult, error) {
	return recordLogin(tx, c, c)
}

func applyTimedLogin(tx *txn, c directory.TimedEvent) (directory.EventResult, error) {
	return recordLogin(tx, c, c.Event)
}

// recordLogin brings a login event to the directory (presence) and then to the spool
// (debounce, push).
func recordLogin(tx *txn, c interface {
	Apply(kv.Tx, mail.Time, time.Duration) (directory.EventResult, error)
}, event directory.Event) (directory.EventResult, error) {
	res, err := c.Apply(tx.Tx, tx.Now, tx.settings.Limits.SessionLifetime)
	if err == nil {
		err = publishPresence(tx, event, res)
	}
	if err != nil {
		return res, err
	}
	if res.Repairs != "" {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectDamaged, Login: res.Login, Text: res.Repairs})
	}
	if !res.TriggersPush {
		return res, nil
	}
	res.Debounced, res.Queued, err = tx.LoginTrigger(spool.AccountQueue(res.Login))
	return res, err
}

// applyDigest tells an account what is kept from it. Its room is charged and not asked for: who has
// no room left needs to know all the same.
func applyDigest(tx *txn, c spool.Digest, body []byte) (spool.EnqueueResult, error) {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Queue.Login())
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	if a == nil {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, fmt.Sprintf("account %s no longer exists", c.Queue.Login()))
	}
	tx.allowOverQuota()
	return c.Apply(&tx.Txn, body)
}
