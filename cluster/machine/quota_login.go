package machine

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// This file holds logic that spans several state packages, which are independent of each other. It charges messages
// to the quota of their account, and turns a login event into a trigger for the account's queue.

// charge charges a message to the quota of the account that owns q. It is the spool's Charge callback. The limit is
// the account's quota as of the current log position. Quarantined mail does not count toward the quota.
func (tx *txn) charge(q spool.QueueName, size int64) (spool.TargetResult, error) {
	login := q.Login()
	state, err := tx.moveState(login)
	if err != nil || state == directory.MoveClosed {
		return spool.TargetResult{}, cmp.Or(err, state.Err(login))
	}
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
	level, err := tx.capacity().Level(a, q, size)
	if mail.IsUndecodable(err) {
		if err := tx.recountUsage(login, err); err != nil {
			return spool.TargetResult{}, err
		}
		level, err = tx.capacity().Level(a, q, size)
	}
	if err != nil {
		return spool.TargetResult{}, err
	}
	if state != directory.MovedAway { // otherwise the usage here says nothing about the account; see move.Reader.HasRoom
		if fits, err := tx.admit(a, q, level, size); err != nil || !fits {
			defers := tx.settings.Limits.DefersWhenFull(a) && size <= tx.settings.Limits.QuotaOf(a)
			return spool.TargetResult{Refusal: spool.OverQuota, Usage: level.Used, Quota: level.Limit, Defers: defers, IsOver: level.Excess(0) > 0}, err
		}
	}
	return spool.TargetResult{}, quota.Charge(tx.Tx, login, size)
}

// chargeOverQuota charges a message that charge has refused. It is the spool's ChargeOverQuota callback.
func (tx *txn) chargeOverQuota(q spool.QueueName, size int64) error {
	a, err := tx.directory().Account(q.Login())
	if err != nil {
		return err
	}
	tx.quota.pending = append(tx.quota.pending, pendingCharge{account: a, queue: q})
	return quota.Charge(tx.Tx, q.Login(), size)
}

// notifyProblems queues a notice about stuck queues. The recipients' accounts may be full, so the notice is charged
// to their quota without enforcing the limit.
func notifyProblems(tx *txn, c spool.NotifyProblems, body []byte) (spool.EnqueueResult, error) {
	tx.allowOverQuota()
	return c.Apply(&tx.Txn, body)
}

// allowOverQuota makes the rest of the transaction accept mail for full accounts. The mail is still charged.
func (tx *txn) allowOverQuota() {
	tx.quota.isIgnored = true
	charge := tx.Charge
	tx.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		res, err := charge(q, size)
		if err != nil || res.Refusal != spool.OverQuota {
			return res, err
		}
		return spool.TargetResult{}, quota.Charge(tx.Tx, q.Login(), size)
	}
}

// SendQuotaWarning is the command that notifies a customer that their usage has reached a quota threshold (see
// quota.Threshold). If the usage has dropped, it records the lower threshold and sends no notice.
type SendQuotaWarning struct {
	Login     mail.Login    `cbor:"1,keyasint"`
	Threshold int           `cbor:"2,keyasint,omitempty"`
	Notice    spool.Enqueue `cbor:"3,keyasint"` // has no Targets if there is no contact address
}

func (c SendQuotaWarning) notice() (notice, error) { return newNotice(c.Notice, "a quota warning") }

// record stores the threshold. It returns mail.NotFound if the threshold is outdated or already recorded.
func (c SendQuotaWarning) record(tx *txn) (send bool, err error) {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Login)
	if err != nil {
		return false, err
	}
	if a == nil {
		return false, quota.NoWarningDueError(c.Login, c.Threshold)
	}
	level, err := tx.capacity().WarningLevel(a)
	if err != nil {
		return false, err
	}
	w, err := quota.LastWarning(tx.Tx, c.Login)
	if err != nil {
		return false, err
	}
	if w.Due != 0 {
		level = w.DueLevel
	}
	prev := w.Warned(level)
	threshold := cmp.Or(w.Due, quota.Threshold(level.Used, level.Limit, prev))
	if threshold != c.Threshold || threshold == prev {
		return false, quota.NoWarningDueError(c.Login, c.Threshold)
	}
	if err := publishQuotaThreshold(tx, c.Login, threshold); err != nil {
		return false, err
	}
	warned := quota.Warning{Threshold: threshold, At: tx.Now, OfMailbox: level.IsMailbox, RefusedSize: w.RefusedSize, RefusedAt: w.RefusedAt}
	return threshold > prev, quota.SetWarning(tx.Tx, c.Login, warned)
}

// refund subtracts removed messages from the account's quota usage. The messages have already been deleted from the
// state, so an undecodable usage record can simply be recounted from the remaining ones.
func (tx *txn) refund(q spool.QueueName, bytes, messages int64) error {
	if q.IsQuarantine() {
		return nil
	}
	login := q.Login()
	tx.quota.pending = slices.DeleteFunc(tx.quota.pending, func(c pendingCharge) bool { return c.queue == q })
	err := quota.Refund(tx.Tx, login, bytes, messages)
	if err == nil && q.IsMailbox() && tx.Since(spool.ForwardingVersion) {
		wasRefused := tx.RefundsUnstored && tx.Since(capacity.Version)
		if tx.quota.evicting || wasRefused { // neither spam nor a refused message is returned mail
			bytes = 0
		}
		return tx.updateOverflow(login, bytes)
	}
	if !mail.IsUndecodable(err) {
		return err
	}
	return tx.recountUsage(login, err)
}

// recountUsage recomputes an account's quota usage from its messages, and reports the repair as an effect.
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
	event := c.Event
	event.Details.SelfReported = c.Details != nil && c.Details.SelfReported
	return recordLogin(tx, c, event)
}

// recordLogin applies a login event first to the directory, which updates the account's presence, and then to the
// spool, which triggers or debounces a push, or pauses its fast retries.
func recordLogin(tx *txn, c interface {
	Apply(kv.Tx, mail.Time, time.Duration) (directory.EventResult, error)
}, event directory.Event) (directory.EventResult, error) {
	displaced, err := tx.displacedBy(event.Login)
	if err != nil {
		return directory.EventResult{}, err
	}
	if len(displaced) > 0 && event.Details.SelfReported { // it could end the session that protects another account's mail
		return directory.EventResult{Login: event.Login, Online: true, Duplicate: true}, nil
	}
	res, err := c.Apply(tx.Tx, tx.Now, tx.settings.Limits.SessionLifetime)
	if err == nil && len(displaced) > 0 {
		err = tx.retryDisplaced(event.Login, displaced)
	}
	if err == nil {
		err = publishPresence(tx, event, res)
	}
	if err != nil {
		return res, err
	}
	if res.Repairs != "" {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectDamaged, Login: res.Login, Text: res.Repairs})
	}
	switch queue := spool.AccountQueue(res.Login); {
	case res.TriggersPush:
		res.Debounced, res.Queued, err = tx.LoginTrigger(queue)
	case event.Kind == directory.EventStop && !res.Online && !res.Unknown && !res.Duplicate:
		err = tx.PauseFastRetries(queue)
	}
	return res, err
}

// offlineSince returns when the access network reported a customer as offline, or 0 if it has not. A session that
// merely timed out does not count, because an always-on line may produce no events for months. Nor does an
// undecodable record.
func (tx *txn) offlineSince(login mail.Login) (mail.Time, error) {
	p, err := directory.Reader{R: tx.Tx}.Presence(login, tx.Now, tx.settings.Limits.SessionLifetime)
	if err != nil && !mail.IsUndecodable(err) {
		return 0, err
	}
	if _, timedOut := p.TimedOutSession(); p.LastEvent == 0 || p.Online || timedOut {
		return 0, nil
	}
	return max(p.Since, p.LastEvent), nil
}

// applyDigest queues a quarantine digest. The digest is charged to the quota without enforcing the limit, because a
// customer with a full account needs it too.
func applyDigest(tx *txn, c spool.Digest, body []byte) (spool.EnqueueResult, error) {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Queue.Login())
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	if a == nil {
		return spool.EnqueueResult{}, mail.Failf(mail.NotFound, "account %s no longer exists", c.Queue.Login())
	}
	tx.allowOverQuota()
	return c.Apply(&tx.Txn, body)
}
