package move

import (
	"cmp"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file holds the commands of the source cluster.

// loadOutgoing returns the record of a move, or mail.NotFound if it is not the account's latest.
func loadOutgoing(r kv.Reader, ref Ref) (*Outgoing, error) {
	o, err := Reader{R: r}.Outgoing(ref.Login)
	if err == nil && (o == nil || o.ID != ref.ID) {
		return nil, mail.Failf(mail.NotFound, "account %s has no move %s", ref.Login, ref.ID)
	}
	return o, err
}

func (o *Outgoing) wrongPhase(action string) error {
	return conflictf("cannot %s: the move of account %s to %s is in phase %s", action, o.Login, o.To, o.Phase)
}

// Begin is the command that starts a move. The account stays open.
type Begin struct {
	Ref    `cbor:"1,keyasint"`
	To     Peer          `cbor:"2,keyasint"`
	Secret Secret        `cbor:"3,keyasint"`
	Grace  time.Duration `cbor:"4,keyasint,omitempty"` // 0 means DefaultGrace
	By     string        `cbor:"5,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Begin) NoResult() {}

// Apply returns mail.NotFound if there is no such account, and mail.Conflict for a user mailbox or an account in
// another move.
func (c Begin) Apply(tx *spool.Txn) error {
	if err := c.check(); err != nil {
		return err
	}
	if c.Secret == "" || c.To.URL == "" || c.Grace < 0 {
		return mail.Fail(mail.Invalid, "a move needs a destination, a credential and a grace period that is not negative")
	}
	dir := directory.Reader{R: tx.Tx}
	old, err := Reader{R: tx.Tx}.Outgoing(c.Login)
	switch {
	case err != nil || old != nil && old.ID == c.ID:
		return err
	case old.IsActive():
		return old.wrongPhase("begin another move")
	}
	if err := cmp.Or(dir.CheckOpen(c.Login), dir.CheckMovable(c.Login)); err != nil {
		return err
	}
	o := Outgoing{Ref: c.Ref, Phase: Copying, To: c.To, Secret: c.Secret, By: c.By, Began: tx.Now, Changed: tx.Now, Grace: cmp.Or(c.Grace, DefaultGrace)}
	return cmp.Or(o.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "begin", c.Ref, "to "+c.To.String()))
}

// DrainTime is how long an unsuccessful Close keeps new delivery sessions and POP3 leases from starting.
const DrainTime = 5 * time.Second

// Close is the command that closes the account, once no delivery session and no POP3 session is using its mail.
// Until then it asks the delivery session to stop, keeps new sessions from starting, and must be repeated. Mail is
// still accepted in that time.
type Close struct {
	Ref `cbor:"1,keyasint"`

	// Force closes the account regardless of sessions. What they have sent but not yet recorded is sent again.
	Force bool   `cbor:"2,keyasint,omitempty"`
	By    string `cbor:"3,keyasint"`
}

// CloseResult is the result of Close.
type CloseResult struct {
	Closed bool   `cbor:"1,keyasint,omitempty"`
	Busy   string `cbor:"2,keyasint,omitempty"` // otherwise, the session that is in the way
}

// Result implements command.WithResult.
func (Close) Result() (_ CloseResult) { return }

// Apply returns mail.Conflict if the move was canceled.
func (c Close) Apply(tx *spool.Txn) (CloseResult, error) {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	switch {
	case err != nil:
		return CloseResult{}, err
	case o.Phase == Canceled:
		return CloseResult{}, o.wrongPhase("close the account")
	case o.Phase != Copying:
		return CloseResult{Closed: true}, nil
	}
	busy, err := stopSessions(tx, c.Login)
	if err != nil {
		return CloseResult{}, err
	}
	if busy != "" && !c.Force {
		o.DrainUntil = tx.Now.Add(DrainTime)
		return CloseResult{Busy: busy}, o.store(tx.Tx)
	}
	o.close(tx.Now, tx.NewID())
	return CloseResult{Closed: true}, cmp.Or(o.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "close", c.Ref, "to "+o.To.String()))
}

func (o *Outgoing) close(now mail.Time, boundary mail.ID) {
	o.enter(Closed, now)
	o.ClosedAt, o.Boundary = now, boundary
}

// stopSessions asks the account's delivery session to stop, and names a session that is still using its mail.
func stopSessions(tx *spool.Txn, login mail.Login) (busy string, err error) {
	if pushing, err := tx.CheckPushing(spool.AccountQueue(login), true); err != nil || pushing {
		return "a delivery session", err
	}
	logins, err := Reader{R: tx.Tx}.logins(login)
	for _, login := range logins {
		if lease, err := (folders.Reader{R: tx.Tx}).Lease(login); err != nil || lease.Expires > tx.Now {
			return "a POP3 session", err
		}
	}
	return "", err
}

// Abort is the command that cancels a move at the source, and reopens the account if it was closed.
type Abort struct {
	Ref `cbor:"1,keyasint"`

	// Confirmed states that the destination has reported the move as Canceled. A closed account needs it, or Force.
	Confirmed bool `cbor:"2,keyasint,omitempty"`

	// Force is the operator's statement that the destination has permanently lost the account. It also reopens an account
	// that has moved, with the mail that is left, until Finish has removed it.
	Force bool   `cbor:"3,keyasint,omitempty"`
	By    string `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Abort) NoResult() {}

// Apply returns mail.Conflict if the account may be open at the destination.
func (c Abort) Apply(tx *spool.Txn) error {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	switch {
	case err != nil || o.Phase == Canceled:
		return err
	case o.IsActive() && c.Force && tx.Since(RecoveryVersion):
	case o.IsActive() && c.Force && (o.Deleting || o.Phase == Ending):
		return conflictf("cannot reopen account %s, whose deletion has begun, until all nodes have been upgraded", o.Login)
	case o.Phase == Copying, o.Phase == Closed && c.Confirmed, o.Phase <= Forwarding && c.Force:
	default:
		return o.wrongPhase("reopen the account without the destination's confirmation")
	}
	// The import would replace the reopened account, including the mail that has not been forwarded.
	if in, err := (Reader{R: tx.Tx}).Staged(c.Login); err != nil || in != nil && in.Phase == Staging {
		return cmp.Or(err, conflictf("cannot reopen account %s while it is moving back here; cancel that move first", c.Login))
	}
	detail := "to " + o.To.String()
	if c.Force {
		detail += ", forced"
	}
	returning := o.Returning
	o.DeleteAt = o.DeletionTime()
	o.enter(Canceled, tx.Now)
	if returning {
		err = o.abandonReturn(tx.Tx)
	}
	if o.Deleting {
		err = cmp.Or(err, markIncomplete(tx.Tx, c.Login))
	}
	return cmp.Or(err, o.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "cancel", c.Ref, detail), startDelivery(tx, c.Login))
}

func wakeForwarder(tx *spool.Txn, login mail.Login) {
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectForward, Login: login})
}

// resumeBounces signals that bounces to an account, which waited while it was closed, can be queued.
func resumeBounces(tx *spool.Txn) {
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectPendingDSN})
}

func startDelivery(tx *spool.Txn, login mail.Login) error {
	resumeBounces(tx)
	_, err := spool.Trigger{Queue: spool.AccountQueue(login), Cause: spool.CauseOperator}.Apply(tx)
	return err
}

// StartForwarding is the command that records that the destination has opened the account. The source accepts its
// mail again, and forwards it.
type StartForwarding struct {
	Ref `cbor:"1,keyasint"`
	By  string `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (StartForwarding) NoResult() {}

// Apply returns mail.Conflict unless the account has been closed.
func (c StartForwarding) Apply(tx *spool.Txn) error {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	switch {
	case err != nil || o.IsForwarding() || o.Phase == Ended:
		return err
	case o.Phase != Closed:
		return o.wrongPhase("start forwarding")
	}
	usage, err := quota.Get(tx.Tx, c.Login)
	if err != nil {
		return err
	}
	if err := relay.ClearOverrides(tx.Tx, c.Login); err != nil { // left by an earlier move
		return err
	}
	o.enter(Forwarding, tx.Now)
	resumeBounces(tx)
	o.MovedAt, o.DeleteAt, o.CopyBytes = tx.Now, tx.Now.Add(o.Grace), usage.Bytes
	err = spool.SetProblem{Queue: spool.AccountQueue(c.Login)}.Apply(tx) // the destination reports on the customer's server now
	return cmp.Or(err, o.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "forward", c.Ref, "to "+o.To.String()))
}

// End is the command that stops accepting mail for an account that has moved. The mail that is still here is
// forwarded, and then the account is deleted, even if the grace period has not passed.
type End struct {
	Ref `cbor:"1,keyasint"`

	// Force ends the move although the account's previous cluster still forwards its mail through this one, or the
	// destination does not confirm that it has the account. It never discards mail that is to be forwarded.
	Force bool   `cbor:"2,keyasint,omitempty"`
	By    string `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (End) NoResult() {}

// Apply returns mail.Conflict unless the account has moved.
func (c End) Apply(tx *spool.Txn) error {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	switch {
	case err != nil:
		return err
	case o.Phase == Ending:
		o.Forced = o.Forced || c.Force
		wakeForwarder(tx, c.Login)
		return o.store(tx.Tx)
	case o.Phase == Ended:
		return o.abandonReturn(tx.Tx)
	case o.Phase != Forwarding:
		return o.wrongPhase("end forwarding")
	}
	for in := range (Reader{R: tx.Tx}).AllIncoming(c.Login, &err) {
		if in.AcceptsMail() && !c.Force {
			return conflictf("%s still forwards mail for account %s through this cluster; run --end-forwarding there first, or add --force if that cluster is gone or has already ended it", in.From, c.Login)
		}
	}
	if err != nil {
		return err
	}
	o.enter(Ending, tx.Now)
	o.Forced = c.Force
	wakeForwarder(tx, c.Login)
	return cmp.Or(o.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "end", c.Ref, "to "+o.To.String()))
}

// abandonReturn releases the names that a canceled move back has left reserved. See MarkPurged.
func (o *Outgoing) abandonReturn(tx kv.Tx) error {
	o.Returning = false
	if err := o.store(tx); err != nil {
		return err
	}
	in, err := Reader{R: tx}.Staged(o.Login)
	if err != nil || in == nil || !in.Purged {
		return err
	}
	return in.abandon(tx, o)
}
