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

// Arrive is a message that the filter has let in.
type Arrive struct {
	Message spool.EnqueueFiltered `cbor:"1,keyasint"`
	History history.Arrival       `cbor:"2,keyasint"`
}

// Plain is the message as builds take it that know no filter: to the customer, and not into
// his quarantine. answer makes of the reply to it one for the targets of c.
func (c *Arrive) Plain() (m spool.Enqueue, answer func(spool.EnqueueResult) spool.EnqueueResult) {
	m = c.Message.Enqueue
	m.Targets = nil
	at := make([]int, len(c.Message.Enqueue.Targets)) // in m.Targets
	for i, t := range c.Message.Enqueue.Targets {
		if t.Queue.IsQuarantine() {
			t.Queue = spool.AccountQueue(t.Queue.Login())
		}
		if at[i] = slices.IndexFunc(m.Targets, func(o spool.Target) bool { return o.Queue == t.Queue }); at[i] >= 0 {
			m.Targets[at[i]].To = append(slices.Clip(m.Targets[at[i]].To), t.To...)
		} else {
			at[i] = len(m.Targets)
			m.Targets = append(m.Targets, t)
		}
	}
	return m, func(out spool.EnqueueResult) spool.EnqueueResult {
		each := make([]spool.TargetResult, len(at))
		for i := range each {
			if at[i] < len(out.Targets) {
				each[i] = out.Targets[at[i]]
			}
		}
		out.Targets = each
		return out
	}
}

// charge is the quota's answer for the spool: the limit is the account's at this
// moment of the log. What the filter keeps from a customer does not fill his mailbox.
func (m *moves) charge(q spool.QueueName, size int64) (spool.TargetResult, error) {
	login := q.Login()
	a, err := directory.Reader{R: m.Tx}.Account(login)
	if err != nil {
		return spool.TargetResult{}, err
	}
	if a == nil {
		return spool.TargetResult{Refusal: spool.NoAccount}, nil
	}
	if q.IsQuarantine() {
		return spool.TargetResult{}, nil
	}
	limit := m.settings.Limits.QuotaOf(a)
	ok, err := quota.Charge(m.Tx, login, size, limit)
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		if err := m.recount(login, err); err != nil {
			return spool.TargetResult{}, err
		}
		ok, err = quota.Charge(m.Tx, login, size, limit)
	}
	if err != nil || ok {
		return spool.TargetResult{}, err
	}
	u, err := quota.Get(m.Tx, login)
	return spool.TargetResult{Refusal: spool.OverQuota, Usage: u.Bytes, Quota: limit}, err
}

// applyTell queues a letter to people whose queues are stuck, and perhaps full: their room is
// charged and not asked for.
func applyTell(m *moves, c spool.NotifyProblems, body []byte) (spool.EnqueueResult, error) {
	m.chargeAnyway()
	return c.Apply(&m.Txn, body)
}

// chargeAnyway lets what comes in full accounts, too.
func (m *moves) chargeAnyway() {
	charge := m.Charge
	m.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		res, err := charge(q, size)
		if err != nil || res.Refusal != spool.OverQuota {
			return res, err
		}
		_, err = quota.Charge(m.Tx, q.Login(), size, math.MaxInt64)
		return spool.TargetResult{}, err
	}
}

// Warn tells a customer that his mail has reached a mark of his quota (quota.Threshold), or notes that
// there is room again: then there is no letter.
type Warn struct {
	Login  mail.Login    `cbor:"1,keyasint"`
	Mark   int           `cbor:"2,keyasint,omitempty"`
	Letter spool.Enqueue `cbor:"3,keyasint"` // without Targets: nobody can be told
}

func (c Warn) notice() (notice, error) { return newNotice(c.Letter, "a quota warning") }

// record stores the mark. It returns mail.NotFound if the mark is outdated or already recorded.
func (c Warn) record(m *moves) (send bool, err error) {
	a, err := directory.Reader{R: m.Tx}.Account(c.Login)
	if err != nil {
		return false, err
	}
	if a == nil {
		return false, quota.NoWarningDueError(c.Login, c.Mark)
	}
	use, err := quota.Get(m.Tx, c.Login)
	if err != nil {
		return false, err
	}
	was, err := quota.LastWarning(m.Tx, c.Login)
	if err != nil {
		return false, err
	}
	if mark := quota.Threshold(use.Bytes, m.settings.Limits.QuotaOf(a), was.Threshold); mark != c.Mark || mark == was.Threshold {
		return false, quota.NoWarningDueError(c.Login, c.Mark)
	}
	if err := quotaMarked(m, c); err != nil {
		return false, err
	}
	return c.Mark >= was.Threshold, quota.SetWarning(m.Tx, c.Login, quota.Warning{Threshold: c.Mark, At: m.Now})
}

// refund gives room back. What it is for has left the rows before, so a damaged
// usage is made anew of what is there.
func (m *moves) refund(q spool.QueueName, bytes, messages int64) error {
	if q.IsQuarantine() {
		return nil
	}
	login := q.Login()
	err := quota.Refund(m.Tx, login, bytes, messages)
	if mail.KindOf(err) != mail.Broken || kv.IsDamage(err) {
		return err
	}
	return m.recount(login, err)
}

// recount makes the usage of an account anew from its messages.
func (m *moves) recount(login mail.Login, why error) error {
	bytes, messages, err := spool.Reader{R: m.Tx}.Usage(login)
	if err != nil {
		return err
	}
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectDamaged, Queue: spool.AccountQueue(login), Login: login,
		Text: "quota usage recalculated: " + why.Error()})
	return quota.Set(m.Tx, login, quota.Usage{Bytes: bytes, Messages: messages})
}

func applyLogin(m *moves, c directory.Event) (directory.EventResult, error) {
	return recordLogin(m, c, c)
}

func applyTimedLogin(m *moves, c directory.TimedEvent) (directory.EventResult, error) {
	return recordLogin(m, c, c.Event)
}

// recordLogin brings a login event to the directory (presence) and then to the spool
// (debounce, push).
func recordLogin(m *moves, e interface {
	Apply(kv.Tx, mail.Time, time.Duration) (directory.EventResult, error)
}, plain directory.Event) (directory.EventResult, error) {
	seen, err := e.Apply(m.Tx, m.Now, m.settings.Limits.SessionLifetime)
	if err == nil {
		err = publishPresence(m, plain, seen)
	}
	if err != nil {
		return seen, err
	}
	if seen.Repairs != "" {
		m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectDamaged, Login: seen.Login, Text: seen.Repairs})
	}
	if !seen.TriggersPush {
		return seen, nil
	}
	seen.Debounced, seen.Queued, err = m.LoginTrigger(spool.AccountQueue(seen.Login))
	return seen, err
}

// applyDigest tells an account what is kept from it. Its room is charged and not asked for: who has
// no room left needs to know all the same.
func applyDigest(m *moves, c spool.Digest, body []byte) (spool.EnqueueResult, error) {
	a, err := directory.Reader{R: m.Tx}.Account(c.Queue.Login())
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	if a == nil {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, fmt.Sprintf("account %s no longer exists", c.Queue.Login()))
	}
	m.chargeAnyway()
	return c.Apply(&m.Txn, body)
}
