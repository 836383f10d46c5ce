package move

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file holds what brings the two sides of a move together again after one of them has been restored.

// RecoveryVersion is the protocol version that introduced the commands in this file.
const RecoveryVersion = 23

// IsIntact reports whether the account that the move has opened has not been removed since.
func (in *Incoming) IsIntact() bool { return in != nil && in.Phase == Opened && len(in.Earlier) > 0 }

// Claim identifies the customer of an account to a cluster that may already serve that customer.
type Claim struct {
	Customer  mail.Time    `cbor:"1,keyasint" json:"customer"`                      // see directory.RestoreState
	Mailboxes []mail.Login `cbor:"2,keyasint,omitempty" json:"mailboxes,omitempty"` // the user mailboxes that receive or hold mail
}

// Claim returns the Claim for an account of this cluster, or mail.NotFound.
func (r Reader) Claim(login mail.Login) (c Claim, err error) {
	if c.Customer, err = r.customer(login); err != nil {
		return c, err
	}
	logins, err := r.logins(login)
	for _, mailbox := range logins {
		if mailbox != login && r.hasOrGetsMail(mailbox) {
			c.Mailboxes = append(c.Mailboxes, mailbox)
		}
	}
	return c, err
}

// hasOrGetsMail reports whether a user mailbox is in use, or has been removed but still has mail.
func (r Reader) hasOrGetsMail(login mail.Login) bool {
	a, _ := directory.Reader{R: r.R}.Account(login) // an unreadable one counts
	return a == nil || a.Removed == 0 || r.HasMail(login)
}

// HasMail reports whether one of the accounts or user mailboxes has mail. An unreadable queue counts.
func (r Reader) HasMail(logins ...mail.Login) bool {
	return slices.ContainsFunc(Queues(logins...), func(name spool.QueueName) bool {
		q, _, err := spool.Reader{R: r.R}.Queue(name)
		return err != nil || q.Messages > 0
	})
}

// Customer returns the time that, with the login, identifies the customer of an account or the user of a mailbox across
// moves and restores. It returns mail.NotFound if there is no such login.
func (r Reader) Customer(login mail.Login) (mail.Time, error) {
	dir := directory.Reader{R: r.R}
	a, err := dir.Account(login)
	if a == nil {
		return 0, cmp.Or(err, ErrNoAccount(login))
	}
	state, err := dir.RestoreState(a)
	return state.Customer, err
}

// customer is like Customer, but refuses a user mailbox.
func (r Reader) customer(login mail.Login) (mail.Time, error) {
	customer, err := r.Customer(login)
	return customer, cmp.Or(err, directory.Reader{R: r.R}.CheckMovable(login))
}

// CheckClaim returns nil if this cluster serves the customer of a candidate, and can take all of that account's mail.
// It returns mail.NotFound without an account, mail.Exists for another customer's, and otherwise mail.Conflict.
func (r Reader) CheckClaim(c *Candidate, claim Claim) error {
	login := c.Names.Login
	switch staged, err := r.Staged(login); {
	case err != nil:
		return err
	case staged != nil:
		return conflictf("a move of account %s is in phase %s at the destination", login, staged.Phase)
	}
	switch customer, err := r.customer(login); {
	case err != nil:
		return err
	case customer != claim.Customer:
		return mail.Failf(mail.Exists, "account %s at the destination belongs to another customer: it was neither moved nor restored from this account", login)
	}
	switch o, err := r.Outgoing(login); {
	case err != nil:
		return err
	case !o.IsActive():
	case o.IsRunning(): // if that move leads to the source, each cluster would forward to the other
		return conflictf("the destination is moving account %s to %s; let that move finish, or run \"bsmtpd account move %[1]s --cancel\" there", login, o.To)
	case slices.Contains(c.Earlier, o.ID): // the mail would loop
		return conflictf("the destination does not serve account %s, which has moved from there to the source", login)
	case o.Phase != Forwarding || o.Problem != "":
		return conflictf("account %s has moved on from the destination, which takes no mail for it now; see \"bsmtpd status\" there", login)
	}
	for _, mailbox := range claim.Mailboxes { // the customer would get that user's mail
		if covered, err := r.Covers(Ref{Login: login}, mailbox); err != nil || !covered {
			return cmp.Or(err, conflictf("the destination lacks mailbox %.80s of account %s; restore or add it there", mailbox, login))
		}
	}
	return nil
}

// Reconnect is the command that lets a source forward mail to an account that the destination already serves. It
// records the move as Opened, with a new credential.
type Reconnect struct {
	ID         ID        `cbor:"1,keyasint"`
	Account    Candidate `cbor:"2,keyasint"`
	Claim      Claim     `cbor:"3,keyasint"`
	From       Peer      `cbor:"4,keyasint"`
	SecretHash []byte    `cbor:"5,keyasint"` // see Secret.Hash
	By         string    `cbor:"6,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Reconnect) NoResult() {}

// Apply returns the error of CheckClaim.
func (c Reconnect) Apply(tx *spool.Txn) error {
	r, ref := Reader{R: tx.Tx}, Ref{Login: c.Account.Names.Login, ID: c.ID}
	if err := ref.check(); err != nil || len(c.SecretHash) != sha256.Size {
		return cmp.Or[error](err, mail.Fail(mail.Invalid, "a move needs a credential"))
	}
	in, err := r.Incoming(ref)
	if in.IsIntact() { // the move has brought all mailboxes, so a missing one was removed on purpose
		c.Claim.Mailboxes = nil
	}
	if err = cmp.Or(err, r.CheckClaim(&c.Account, c.Claim)); err != nil {
		return err
	}
	if !in.IsIntact() {
		if in, err = c.newRecord(tx, ref); err != nil {
			return err
		}
	} else if tx.Since(ReconnectVersion) { // the source was restored from before a later move
		if _, err := expectNoContact(tx.Tx, ref.Login); err != nil {
			return err
		}
	}
	in.From, in.By, in.SecretHash, in.Heard = Peer{URL: truncate(c.From.URL), Cluster: truncate(c.From.Cluster)}, c.By, c.SecretHash, tx.Now
	return cmp.Or(in.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "reconnect", ref, "from "+in.From.String()))
}

// ReconnectVersion is the protocol version from which every Reconnect replaces the account's other moves.
const ReconnectVersion = 25

// expectNoContact records that the sources of an account's incoming moves are no longer expected to be in contact. It
// returns the Earlier lists of those moves.
func expectNoContact(tx kv.Tx, login mail.Login) (earlier []ID, err error) {
	for _, old := range slices.Collect(Reader{R: tx}.AllIncoming(login, &err)) {
		if old.IsIntact() {
			earlier = append(earlier, old.Earlier...)
			old.Heard = 0
			err = cmp.Or(err, old.store(tx))
		}
	}
	return earlier, err
}

// newRecord returns the record of a move that has not brought the present account here. It replaces the earlier moves.
func (c *Reconnect) newRecord(tx *spool.Txn, ref Ref) (*Incoming, error) {
	earlier, err := expectNoContact(tx.Tx, ref.Login)
	earlier = append(append(earlier, c.Account.Earlier...), c.ID)
	// Began stays 0, because the move takes over no login; see MovedIn.
	return &Incoming{Ref: ref, Phase: Opened, Changed: tx.Now, Earlier: earlier[max(0, len(earlier)-maxEarlier):], Incomplete: true}, err
}

// markIncomplete records that an account lacks mail which the moves to this cluster have brought.
func markIncomplete(tx kv.Tx, login mail.Login) (err error) {
	for _, in := range slices.Collect(Reader{R: tx}.AllIncoming(login, &err)) {
		if in.IsIntact() {
			in.Incomplete = true
			err = cmp.Or(err, in.store(tx))
		}
	}
	return err
}

// CanResend reports whether Resend would change anything for a move that is forwarding.
func (r Reader) CanResend(o *Outgoing) (can bool, err error) {
	if !o.CopyDeleted || o.Resent != 0 {
		return !o.CopyDeleted, nil
	}
	for in := range r.AllIncoming(o.Login, &err) {
		can = can || in.IsIntact() && !in.Incomplete
	}
	return can, err
}

// Resend is the command that makes the source forward its copy of the mail too, because the destination serves the
// account but may lack some of it. The destination stores only what it lacks. An account that is still open here,
// because this cluster was put back to an earlier state, is closed first.
type Resend struct {
	Ref `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Resend) NoResult() {}

// Apply returns mail.Conflict if the move was canceled.
func (c Resend) Apply(tx *spool.Txn) error {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	switch {
	case err != nil || o.Resent != 0 && o.Phase != Canceled:
		return err
	case o.CopyDeleted && o.Phase != Canceled: // an earlier cluster may still have its copy
		return markIncomplete(tx.Tx, c.Login)
	}
	if _, err := (Close{Ref: c.Ref, Force: true, By: o.By}).Apply(tx); err != nil {
		return err
	}
	if err := (StartForwarding{Ref: c.Ref, By: o.By}).Apply(tx); err != nil {
		return err
	}
	if o, err = loadOutgoing(tx.Tx, c.Ref); err != nil {
		return err
	}
	o.Resent, o.Boundary, o.CopyBytes, o.DeleteAt, o.Deleting, o.CopyDeleted = o.Boundary, 0, 0, min(o.DeleteAt, tx.Now), true, true
	wakeForwarder(tx, c.Login)
	return cmp.Or(o.store(tx.Tx), audit(tx.Tx, tx.Now, o.By, "resend", c.Ref, "to "+o.To.String()))
}

// A source probes its idle moves in rounds, so that each side notices when the other has forgotten one.
const (
	ProbeInterval  = 30 * time.Second // between rounds
	ProbesPerRound = 100              // for each destination
)

// ProbeRounds returns the number of rounds in which each of n moves to one destination is probed once.
func ProbeRounds(n int) int { return max(1, (n+ProbesPerRound-1)/ProbesPerRound) }

// Contact is the command that sets Incoming.Heard.
type Contact struct {
	Ref `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Contact) NoResult() {}

// Apply returns mail.NotFound for an unknown move.
func (c Contact) Apply(tx *spool.Txn) error {
	in, err := loadIncoming(tx.Tx, c.Ref)
	if err != nil {
		return err
	}
	in.Heard = tx.Now
	return incomingTable.Put(tx.Tx, incomingKey(c.Ref), *in)
}
