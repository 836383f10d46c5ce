package machine

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// This file enforces the phases of account moves. All checks are skipped while no login has a directory.MoveState.
//
//   - guardMoves rolls back any command that has changed a frozen account.
//   - Txn.Charge defers new mail for a closed account.
//   - Txn.LeasedUntil and Txn.IsClosed make delivery and expiry pass over such accounts.

// guardExemption returns the kinds of change that a command may make to a frozen account.
func (p properties) guardExemption() (allowed move.Exemption) {
	if p&changesFrozen != 0 {
		return move.AnyChange
	}
	if p&auditsFrozen != 0 {
		allowed |= move.AuditOnly
	}
	if p&keepsFrozenMail == 0 {
		allowed |= move.NewMail
	}
	return allowed
}

// keyRecorder is a kv.Tx that lists the keys that are set or deleted through it.
type keyRecorder struct {
	kv.Tx
	keys []string
}

func (r *keyRecorder) Set(key, value []byte) error {
	r.keys = append(r.keys, string(key))
	return r.Tx.Set(key, value)
}

func (r *keyRecorder) Delete(key []byte) error {
	r.keys = append(r.keys, string(key))
	return r.Tx.Delete(key)
}

// watchMoves turns the checks on for this transaction.
func (tx *txn) watchMoves() {
	tx.changes = &keyRecorder{Tx: tx.Tx}
	tx.Tx, tx.IsClosed = tx.changes, tx.isClosed
}

// guardMoves returns an error if a command has changed an account that is not open in this cluster. pending holds its
// writes, including the copies of its audit records.
func (tx *txn) guardMoves(pending *kv.Overlay, props properties) error {
	if tx.changes == nil {
		return nil
	}
	keys := append(tx.changes.keys, pending.WrittenKeys("")...)
	slices.Sort(keys)
	toForward, err := moveGuard.Check(pending, slices.Compact(keys), props.guardExemption())
	for _, login := range toForward {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectForward, Login: login})
	}
	return err
}

// moveState returns the state of a login, which may be empty.
func (tx *txn) moveState(login mail.Login) (directory.MoveState, error) {
	if tx.changes == nil || login == "" {
		return directory.NotMoving, nil
	}
	return directory.Reader{R: tx.Tx}.MoveState(login)
}

func (tx *txn) isClosed(login mail.Login) (bool, error) {
	state, err := tx.moveState(login)
	return state == directory.MoveClosed, err
}

// blockedByMove returns the time before which no delivery session or POP3 lease may start for an account, or 0.
// Opening the account triggers its queue.
func (tx *txn) blockedByMove(login mail.Login) (mail.Time, error) {
	switch state, err := tx.moveState(login); {
	case err != nil || state == directory.NotMoving:
		return 0, err
	case state.IsFrozen():
		return tx.Now.Add(tx.Settings.Retry), nil
	}
	o, err := move.Reader{R: tx.Tx}.Covering(login)
	if o == nil || o.DrainUntil <= tx.Now {
		return 0, err
	}
	return o.DrainUntil, nil
}

// checkSenderOpen defers a message that a frozen account submits, or that a closed account's forward would send.
func (tx *txn) checkSenderOpen(c *intake.Message) error {
	if c.Submission != nil {
		state, err := tx.moveState(c.Submission.Client.Login)
		if err != nil || state.IsFrozen() {
			return cmp.Or(err, state.TemporaryErr(c.Submission.Client.Login))
		}
	}
	for _, f := range c.History.Forwards {
		if closed, err := tx.isClosed(f.Login); err != nil || closed {
			return cmp.Or(err, directory.MoveClosed.Err(f.Login))
		}
	}
	return nil
}

// queueForwarded queues a message that the source of a move has forwarded. It ignores the quota, and fails unless the
// message is stored.
func (tx *txn) queueForwarded(c *intake.Message, steps storeSteps, body []byte) (spool.EnqueueResult, error) {
	if err := c.Forwarded.Apply(tx.Tx); err != nil {
		return spool.EnqueueResult{}, err
	}
	for _, t := range c.Mail.Enqueue.Targets { // a mailbox's login may have passed to another customer since the proposal
		if covered, err := (move.Reader{R: tx.Tx}).Covers(c.Forwarded.Ref, t.Queue.Login()); tx.Since(directory.UserMailboxVersion) && !covered {
			return spool.EnqueueResult{}, cmp.Or[error](err, mail.Failf(mail.Conflict, "%s is not a queue of account %s", t.Queue, c.Forwarded.Login))
		}
	}
	tx.allowOverQuota()
	out, err := tx.queueMessage(c, steps, body)
	switch {
	case err != nil || out.ID != 0:
		return out, err
	case out.Deferral != nil:
		return out, mail.Fail(mail.Limit, "the destination has deferred the message: "+out.Deferral.String())
	}
	return out, move.ErrNoAccount(c.Forwarded.Login)
}

// finishDomainBatch is the number of domains that one move.Finish removes.
const finishDomainBatch = 100

// finishMove removes an account that has moved away, as an operator would. Its usage is kept for the final bill.
func finishMove(tx *txn, c move.Finish) error {
	return c.Apply(&tx.Txn, func(o *move.Outgoing) (done bool, err error) {
		domains, err := directory.Reader{R: tx.Tx}.DomainNames(c.Login, finishDomainBatch)
		for _, name := range domains {
			if err == nil {
				err = removeDomain(tx, directory.RemoveDomain{Name: name, By: o.By})
			}
		}
		if err != nil || len(domains) > 0 {
			return false, err
		}
		remove := directory.RemoveAccount{Login: c.Login, By: o.By, KeepUsage: true}
		if done, err := deleteMailboxes(tx, remove); err != nil || !done {
			return false, err
		}
		return true, deleteAccount(tx, remove)
	})
}
