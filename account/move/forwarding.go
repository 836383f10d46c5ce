package move

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// After a move, the source filters and queues the account's mail as before, but does not deliver it. Package
// account/move/forwarder passes each message on to the destination. This file holds the state transitions for that.

// NextToForward returns the oldest message that is to be forwarded, or nil. It skips held messages, and reports
// whether it saw any.
func (r Reader) NextToForward(o *Outgoing, now mail.Time) (next *spool.Message, held bool, err error) {
	logins, err := r.logins(o.Login)
	for _, q := range Queues(logins...) {
		for msg := range (spool.Reader{R: r.R}).Messages(q, o.Boundary, &err) {
			if msg.IsHeld(now) {
				held = true
				continue
			}
			if next == nil || msg.ID < next.ID {
				next = &msg
			}
			break
		}
		if err != nil {
			return nil, held, err
		}
	}
	return next, held, nil
}

// Backlog counts the messages that are still to be forwarded, up to limit.
func (r Reader) Backlog(o *Outgoing, limit int) (n int, err error) {
	logins, err := r.logins(o.Login)
	for _, q := range Queues(logins...) {
		for range (spool.Reader{R: r.R}).Messages(q, o.Boundary, &err) {
			if n == limit {
				break
			}
			n++
		}
	}
	return n, err
}

// HasRoom reports whether the source may accept more mail for an account or user mailbox that has moved. It may not
// while that is over quota at the destination, or while its backlog alone fills the quota.
func (r Reader) HasRoom(login mail.Login, quotaBytes int64) (bool, error) {
	o, err := r.Covering(login)
	if err != nil || !o.IsForwarding() {
		return false, err
	}
	if login == o.Login {
		usage, err := quota.Get(r.R, login)
		return !o.Full && usage.Bytes-o.CopyBytes < quotaBytes, err
	}
	for msg := range (spool.Reader{R: r.R}).Messages(spool.MailboxQueue(login), o.Boundary, &err) {
		if quotaBytes -= msg.Size; quotaBytes <= 0 {
			break
		}
	}
	return quotaBytes > 0 && !slices.Contains(o.FullMailboxes, login), err
}

// Report is the command that records the result of a request to the destination.
type Report struct {
	Ref       `cbor:"1,keyasint"`
	Forwarded *spool.Item `cbor:"2,keyasint,omitempty"` // a message that the destination has stored
	Problem   string      `cbor:"3,keyasint,omitempty"` // as in Outgoing
	Full      bool        `cbor:"4,keyasint,omitempty"` // as in Outgoing

	FullMailboxes []mail.Login `cbor:"5,keyasint,omitempty"` // as in Outgoing
	ProblemCause  Cause        `cbor:"6,keyasint,omitempty"` // as in Outgoing
}

// NoResult implements command.WithoutResult.
func (Report) NoResult() {}

// Apply deletes the forwarded message, unless it is already gone.
func (c Report) Apply(tx *spool.Txn) error {
	o, err := loadForwarding(tx.Tx, c.Ref)
	if err != nil {
		return err
	}
	if c.Problem == "" {
		o.FailingSince = 0
	} else if o.Problem == "" && tx.Since(RecoveryVersion) {
		o.FailingSince = tx.Now
	}
	o.Problem, o.ProblemCause = truncate(c.Problem), c.ProblemCause
	o.Full, o.FullMailboxes = c.Full, c.FullMailboxes[:min(len(c.FullMailboxes), MaxFullMailboxes)]
	if it := c.Forwarded; it != nil {
		logins, err := Reader{R: tx.Tx}.logins(c.Login)
		if err != nil {
			return err
		}
		if it.ID <= o.Boundary || !slices.Contains(Queues(logins...), it.Queue) {
			return mail.Failf(mail.Invalid, "message %s in %s is not to be forwarded for account %s", it.ID, it.Queue, c.Login)
		}
		found, err := tx.HandOver(*it, o.To.String(), "forwarded to the cluster that the account has moved to")
		if err != nil {
			return err
		}
		if found {
			o.Forwarded, o.LastForwarded = o.Forwarded+1, tx.Now
		}
	}
	return o.store(tx.Tx)
}

// OverrideForwards is the command that records the destination's changes to some forwards.
type OverrideForwards struct {
	Ref       `cbor:"1,keyasint"`
	Overrides []relay.Override `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (OverrideForwards) NoResult() {}

// Apply leaves the forwards unchanged, so they are complete if the account is reopened.
func (c OverrideForwards) Apply(tx *spool.Txn) error {
	if _, err := loadForwarding(tx.Tx, c.Ref); err != nil {
		return err
	}
	for _, o := range c.Overrides {
		if err := relay.SetOverride(tx.Tx, c.Login, o); err != nil {
			return err
		}
	}
	return nil
}

func loadForwarding(r kv.Reader, ref Ref) (*Outgoing, error) {
	o, err := loadOutgoing(r, ref)
	if err == nil && !o.IsForwarding() {
		return nil, o.wrongPhase("forward or delete mail")
	}
	return o, err
}

// IsDeletionDue reports whether the source's copy of the mail is to be deleted now.
func (o *Outgoing) IsDeletionDue(now mail.Time) bool {
	return o.IsForwarding() && !o.CopyDeleted && (o.Phase == Ending || o.DeleteAt <= now)
}

// deleteBatch is the number of messages that one DeleteCopy deletes.
const deleteBatch = 200

// DeleteCopy is the command that deletes a batch of the source's copy of the account's mail. It is repeated until
// Outgoing.CopyDeleted is set. The settings stay, because the source still filters the account's mail.
type DeleteCopy struct {
	Ref `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (DeleteCopy) NoResult() {}

// Apply returns mail.Conflict during the grace period.
func (c DeleteCopy) Apply(tx *spool.Txn) error {
	o, err := loadForwarding(tx.Tx, c.Ref)
	switch {
	case err != nil || o.CopyDeleted:
		return err
	case !o.IsDeletionDue(tx.Now):
		return conflictf("the grace period of account %s has not passed", c.Login)
	}
	before, err := quota.Get(tx.Tx, c.Login)
	logins, listErr := Reader{R: tx.Tx}.logins(c.Login)
	if err = cmp.Or(err, listErr); err != nil {
		return err
	}
	deleted, err := Discard(tx, logins, o.Boundary, deleteBatch)
	if err != nil {
		return err
	}
	after, err := quota.Get(tx.Tx, c.Login)
	if err != nil {
		return err
	}
	o.Deleting, o.CopyBytes = true, max(0, o.CopyBytes-(before.Bytes-after.Bytes))
	if deleted == deleteBatch {
		return o.store(tx.Tx)
	}
	o.CopyDeleted, o.CopyBytes = true, 0
	return cmp.Or(o.store(tx.Tx), audit(tx.Tx, tx.Now, o.By, "delete", c.Ref, "to "+o.To.String()))
}

// Finish is the command that removes an account whose move is Ending, once all its mail has left. It is repeated
// until the move has Ended.
type Finish struct {
	Ref `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Finish) NoResult() {}

// Apply calls remove, which deletes a batch of the account's records and reports whether none are left. It returns
// mail.Conflict while the account has mail.
func (c Finish) Apply(tx *spool.Txn, remove func(o *Outgoing) (done bool, err error)) error {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	switch {
	case err != nil || o.Phase == Ended:
		return err
	case o.Phase != Ending || !o.CopyDeleted:
		return o.wrongPhase("remove the account")
	}
	if n, err := (Reader{R: tx.Tx}).Backlog(o, 1); err != nil || n > 0 {
		return cmp.Or(err, conflictf("account %s still has mail to forward", c.Login))
	}
	if done, err := remove(o); err != nil || !done {
		return err
	}
	if !o.Returning {
		err = DeleteAccount(tx.Tx, c.Login)
	}
	o.enter(Ended, tx.Now)
	return cmp.Or(err, o.store(tx.Tx), audit(tx.Tx, tx.Now, o.By, "finish", c.Ref, "to "+o.To.String()))
}

// Receipt identifies a message that the source of a move forwards to the destination.
type Receipt struct {
	Ref `cbor:"1,keyasint"`
	Key MessageKey `cbor:"2,keyasint"`
}

// Apply records the message, in the transaction that stores it. It returns mail.Exists if it has been stored before.
// The source forwards one message of an account at a time, so a short list recognizes a repeated request.
func (c *Receipt) Apply(tx kv.Tx) error {
	in, err := Reader{R: tx}.Receiving(c.Ref)
	if err != nil {
		return err
	}
	if slices.Contains(in.Recent, c.Key) {
		return mail.Failf(mail.Exists, "message %s has already been forwarded", c.Key.ID)
	}
	in.Received++
	in.Recent = append(in.Recent[max(0, len(in.Recent)-maxRecent+1):], c.Key)
	return incomingTable.Put(tx, incomingKey(in.Ref), *in)
}

// Covers reports whether the source of a move may forward mail to a login: the account, or one of its user mailboxes.
func (r Reader) Covers(ref Ref, login mail.Login) (bool, error) {
	if login == ref.Login {
		return true, nil
	}
	owner, err := directory.Reader{R: r.R}.Customer(login)
	return owner == ref.Login, err
}

// Receiving returns a move whose source may forward mail, and otherwise mail.NotFound or mail.Conflict.
func (r Reader) Receiving(ref Ref) (*Incoming, error) {
	in, err := loadIncoming(r.R, ref)
	switch {
	case err != nil:
		return nil, err
	case in.Phase != Opened:
		return nil, in.wrongPhase()
	case !in.AcceptsMail():
		return nil, ErrRevoked(mail.Conflict, ref)
	}
	return in, nil
}

// CloseRestored closes the accounts that were being copied when a backup was made, in the state restored from it.
// Their moves may have completed since, so each stays closed until its destination reports the outcome. The moves are
// canceled rather than continued, because the original cluster may still be serving the accounts. lastID is the
// greatest ID that the state can contain.
func CloseRestored(tx kv.Tx, now mail.Time, lastID mail.ID) (err error) {
	for _, o := range slices.Collect(Reader{R: tx}.ActiveOutgoing(&err)) {
		if o.Phase == Copying {
			o.close(now, lastID)
			err = cmp.Or(err, o.store(tx), cancelRestoredJob(tx, o.Ref))
		}
	}
	return err
}
