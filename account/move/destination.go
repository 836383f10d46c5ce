package move

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file holds the commands of the destination cluster.

// loadIncoming returns the record of a move, or mail.NotFound.
func loadIncoming(r kv.Reader, ref Ref) (*Incoming, error) {
	in, err := Reader{R: r}.Incoming(ref)
	if err == nil && in == nil {
		return nil, mail.Failf(mail.NotFound, "account %s has no move %s to this cluster", ref.Login, ref.ID)
	}
	return in, err
}

func (in *Incoming) wrongPhase() error {
	err := mail.Failf(mail.Conflict, "move %s of account %s is in phase %s at the destination", in.ID, in.Login, in.Phase)
	if in.Phase == Opened {
		return err
	}
	return err.WithCode(mail.CodeMoveNotOpened)
}

// Reserve is the command that starts a move at the destination, and reserves the account's names. Repeating it
// replaces the names.
type Reserve struct {
	ID         ID        `cbor:"1,keyasint"`
	Account    Candidate `cbor:"2,keyasint"`
	From       Peer      `cbor:"3,keyasint"`
	SecretHash []byte    `cbor:"4,keyasint"` // see Secret.Hash

	// Final announces that the source is about to close the account. If the account is moving back, this cluster now
	// stops accepting its mail, forwards the rest and deletes the former account. The source must wait for
	// ReserveResult.Ready, because a closed account cannot receive that mail.
	Final bool   `cbor:"5,keyasint,omitempty"`
	By    string `cbor:"6,keyasint"`
}

// ReserveResult is the result of Reserve.
type ReserveResult struct {
	Phase Phase `cbor:"1,keyasint"`           // Staging, or the outcome of the move
	Ready bool  `cbor:"2,keyasint,omitempty"` // the account's records can be imported
}

// Result implements command.WithResult.
func (Reserve) Result() (_ ReserveResult) { return }

// Apply returns mail.Exists if a name is taken. It changes nothing once the move has an outcome.
func (c Reserve) Apply(tx *spool.Txn) (ReserveResult, error) {
	r, ref := Reader{R: tx.Tx}, Ref{Login: c.Account.Names.Login, ID: c.ID}
	if err := ref.check(); err != nil {
		return ReserveResult{}, err
	}
	in, err := r.Incoming(ref)
	if err != nil {
		return ReserveResult{}, err
	}
	if in != nil && in.Phase != Staging {
		return ReserveResult{Phase: in.Phase}, nil
	}
	conflicts, err := r.Conflicts(c.ID, &c.Account, tx.Protocol)
	if err == nil && len(conflicts) > 0 {
		err = mail.Fail(mail.Exists, truncate(strings.Join(conflicts, "; ")))
	}
	if err == nil && in == nil {
		in, err = c.begin(tx, ref)
	}
	if err != nil {
		return ReserveResult{}, err
	}
	former := in.Names
	in.Names = c.Account.Names
	if former.Login != "" {
		err = directory.ReleaseNames(tx.Tx, &former)
	}
	if err := cmp.Or(err, directory.ReserveNames(tx.Tx, &in.Names), tx.Tx.Set(loginKey(stagingPrefix, ref.Login), []byte(c.ID)), in.store(tx.Tx)); err != nil {
		return ReserveResult{}, err
	}
	ready, err := c.vacate(tx, ref.Login)
	return ReserveResult{Phase: Staging, Ready: ready}, err
}

// begin returns the record of a new move. It takes over from a canceled move that still holds the login.
func (c *Reserve) begin(tx *spool.Txn, ref Ref) (*Incoming, error) {
	if len(c.SecretHash) != sha256.Size {
		return nil, mail.Fail(mail.Invalid, "a move needs a credential")
	}
	old, err := Reader{R: tx.Tx}.Staged(ref.Login)
	if err == nil && old != nil {
		err = old.releaseNames(tx.Tx)
	}
	earlier := append(slices.Clone(c.Account.Earlier), c.ID)
	in := &Incoming{Ref: ref, Phase: Staging, From: Peer{URL: truncate(c.From.URL), Cluster: truncate(c.From.Cluster)}, By: c.By,
		Began: tx.Now, Changed: tx.Now, SecretHash: c.SecretHash, Earlier: earlier[max(0, len(earlier)-maxEarlier):]}
	return in, cmp.Or(err, audit(tx.Tx, tx.Now, c.By, "reserve", ref, "from "+in.From.String()))
}

// vacate prepares the deletion of the former account, if the account is moving back, and reports whether it is gone.
// Its mail is deleted at once, so that little is left to do after Final.
func (c *Reserve) vacate(tx *spool.Txn, login mail.Login) (done bool, err error) {
	o, err := Reader{R: tx.Tx}.Outgoing(login)
	if err != nil || !o.IsActive() {
		return true, err
	}
	o.DeleteAt = min(o.DeleteAt, tx.Now)
	if c.Final && o.Phase == Forwarding {
		o.enter(Ending, tx.Now)
		o.Returning = true
	}
	wakeForwarder(tx, login)
	return false, o.store(tx.Tx)
}

func (in *Incoming) releaseNames(tx kv.Tx) error {
	err := cmp.Or(directory.ReleaseNames(tx, &in.Names), tx.Delete(loginKey(stagingPrefix, in.Login)))
	in.Names = directory.Names{}
	return cmp.Or(err, in.store(tx))
}

// CheckStaging returns the record of a move that is in phase Staging, and otherwise mail.NotFound or mail.Conflict.
func CheckStaging(r kv.Reader, ref Ref) (*Incoming, error) {
	in, err := loadIncoming(r, ref)
	if err == nil && in.Phase != Staging {
		return nil, in.wrongPhase()
	}
	return in, err
}

// CheckImport is like CheckStaging, but also requires that no former account with the login is in the way. Each
// command that writes or deletes records under the login must call it.
func CheckImport(r kv.Reader, ref Ref) (*Incoming, error) {
	in, err := CheckStaging(r, ref)
	if err != nil {
		return nil, err
	}
	o, err := Reader{R: r}.Outgoing(ref.Login)
	if err == nil && o.IsActive() {
		return nil, conflictf("the former account %s has not been deleted at the destination yet", ref.Login)
	}
	return in, err
}

// MarkImported records whether the staged data is complete and verified, which Open requires.
func MarkImported(tx kv.Tx, ref Ref, complete bool) error {
	in, err := CheckImport(tx, ref)
	if err != nil {
		return err
	}
	in.Imported = complete
	return in.store(tx)
}

// MarkPurged records that the staged data of a canceled move is gone, and releases its names.
//
// If the move was to bring the account back and has already ended its forwarding, the names stay reserved. The MX
// records may still point here, so mail is deferred until the move is tried again or End gives up on it.
func MarkPurged(tx kv.Tx, ref Ref) error {
	in, err := loadIncoming(tx, ref)
	switch {
	case err != nil || in.Purged:
		return err
	case in.Phase != Canceled:
		return in.wrongPhase()
	}
	in.Purged = true
	o, err := Reader{R: tx}.Outgoing(ref.Login)
	if err != nil || o != nil && o.Returning {
		return cmp.Or(err, in.store(tx))
	}
	return in.abandon(tx, o)
}

// abandon releases the names of a canceled move. o is the login's outgoing move, or nil. If it has ended, the login
// becomes free for another customer, so the moves that Finish has kept for the account's return are revoked.
func (in *Incoming) abandon(tx kv.Tx, o *Outgoing) (err error) {
	if o != nil && o.Phase == Ended {
		err = DeleteAccount(tx, in.Login)
	}
	return cmp.Or(err, in.releaseNames(tx))
}

// Open is the command that opens the account at the destination, and starts the delivery of its queue.
type Open struct {
	Ref `cbor:"1,keyasint"`
	By  string `cbor:"2,keyasint"`
}

// Result implements command.WithResult. It is the outcome of the move: Opened or Canceled.
func (Open) Result() (_ Phase) { return }

// Apply returns mail.Conflict if the import is not complete.
func (c Open) Apply(tx *spool.Txn) (Phase, error) {
	in, err := loadIncoming(tx.Tx, c.Ref)
	if err != nil {
		return 0, err
	}
	if in.Phase != Staging {
		return in.Phase, nil
	}
	if !in.Imported {
		return 0, conflictf("cannot open account %s: its data has not arrived completely", c.Login)
	}
	o, err := Reader{R: tx.Tx}.Outgoing(c.Login)
	if err != nil {
		return 0, err
	}
	in.Phase, in.Changed, in.Returned = Opened, tx.Now, o != nil && o.Returning
	return Opened, cmp.Or(directory.Reader{R: tx.Tx}.CheckOwner(c.Login, ""), tx.Tx.Delete(loginKey(outgoingPrefix, c.Login)), in.releaseNames(tx.Tx),
		in.takeOverLogin(tx.Tx), audit(tx.Tx, tx.Now, c.By, "open", c.Ref, "from "+in.From.String()), startDelivery(tx, c.Login))
}

// takeOverLogin separates the account and its user mailboxes from the records of former accounts with their logins.
// in must have been stored in phase Opened.
func (in *Incoming) takeOverLogin(tx kv.Tx) error {
	at, err := Reader{R: tx}.MovedIn(in.Login)
	if err == nil && !in.Returned {
		err = catalog.DeleteUsage(tx, in.Login)
	}
	logins, listErr := Reader{R: tx}.logins(in.Login)
	for _, login := range logins {
		err = cmp.Or(err, directory.SetMovedIn(tx, login, at))
	}
	return cmp.Or(err, listErr)
}

// Cancel is the command that makes sure that a move never opens the account, unless it already has. It also records
// an unknown move, so that a late Reserve cannot start it.
type Cancel struct {
	Ref `cbor:"1,keyasint"`
	By  string `cbor:"2,keyasint"`
}

// Result implements command.WithResult. It is the outcome of the move: Opened or Canceled.
func (Cancel) Result() (_ Phase) { return }

// Apply leaves the names reserved until MarkPurged.
func (c Cancel) Apply(tx *spool.Txn) (Phase, error) {
	if err := c.check(); err != nil {
		return 0, err
	}
	in, err := Reader{R: tx.Tx}.Incoming(c.Ref)
	switch {
	case err != nil:
		return 0, err
	case in == nil:
		in = &Incoming{Ref: c.Ref, Phase: Canceled, By: c.By, Began: tx.Now, Changed: tx.Now, Purged: true}
		return Canceled, in.store(tx.Tx)
	case in.Phase != Staging:
		return in.Phase, nil
	}
	in.Phase, in.Changed, in.Imported = Canceled, tx.Now, false
	return Canceled, cmp.Or(in.store(tx.Tx), audit(tx.Tx, tx.Now, c.By, "cancel", c.Ref, "from "+in.From.String()))
}

// Revoke is the command that invalidates the credential of a move, once its source has no more use for it.
type Revoke struct {
	Ref `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Revoke) NoResult() {}

// Apply returns mail.Conflict if the move has no outcome yet.
func (c Revoke) Apply(tx *spool.Txn) error {
	in, err := loadIncoming(tx.Tx, c.Ref)
	if err != nil {
		return err
	}
	if in.Phase == Staging {
		return in.wrongPhase()
	}
	in.SecretHash, in.Recent = nil, nil
	return in.store(tx.Tx)
}

// CheckRemovable returns mail.Conflict if an account is being copied to another cluster, or its mail is forwarded there.
func CheckRemovable(r kv.Reader, login mail.Login) error {
	o, err := Reader{R: r}.Outgoing(login)
	if o.IsActive() && o.Phase == Copying {
		return o.wrongPhase("remove the account")
	}
	if o.IsActive() && o.Phase == Forwarding {
		return conflictf("account %s has moved, and its mail is forwarded; to delete it here, run: bsmtpd account move %[1]s --end-forwarding", login)
	}
	return err
}

// DeleteAccount revokes the moves that brought a removed account here. A new customer with the same login must
// neither receive its forwarded mail nor pass for it. It returns the error of CheckRemovable.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	err := CheckRemovable(tx, login)
	if err != nil {
		return err
	}
	for _, in := range slices.Collect(Reader{R: tx}.AllIncoming(login, &err)) {
		if in.Phase == Opened {
			in.SecretHash, in.Recent, in.Earlier = nil, nil, nil
			err = cmp.Or(err, in.store(tx))
		}
	}
	return err
}
