package machine

import (
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// The commands in this file restore one account from a backup; package cluster/backup/partial proposes them.
//
// A restore begins with StartRestore, which ends all earlier restores of the account. Only then does the proposer
// compare the backup with the state. No command of an earlier restore can take effect after that comparison, so a
// repeated or concurrent restore stores nothing twice.

// RestoreActor is the Hold.By of restored mail.
const RestoreActor = "restore"

// StartRestore is the command that begins a restore, and brings back the account or user mailbox if it was
// removed. It fails with mail.Conflict if the login belongs to another customer.
type StartRestore struct {
	Login    mail.Login     `cbor:"1,keyasint"`
	Customer mail.Time      `cbor:"2,keyasint"`           // directory.RestoreState.Customer in the backup
	Account  *AccountBackup `cbor:"3,keyasint,omitempty"` // used only if the account does not exist
	Backup   string         `cbor:"4,keyasint"`           // its ID
	Scope    string         `cbor:"5,keyasint,omitempty"` // the folder or messages, for the audit log
	By       string         `cbor:"6,keyasint"`
	Cluster  string         `cbor:"7,keyasint"` // see folders.SetCluster

	OwnerCustomer mail.Time `cbor:"8,keyasint,omitempty"` // like Customer, for the owner if Account is a user mailbox
}

// Result implements command.WithResult.
func (StartRestore) Result() (_ StartRestoreResult) { return }

// MinProtocol returns the protocol version that the command needs.
func (c StartRestore) MinProtocol() int {
	if c.Account == nil {
		return 0
	}
	return max(c.Account.Account.RequiredProtocol(), c.Account.Filter.Settings.MinProtocol())
}

// StartRestoreResult is the result of StartRestore.
type StartRestoreResult struct {
	Token      RestoreToken `cbor:"1,keyasint"`
	Created    bool         `cbor:"2,keyasint,omitempty"`
	Incomplete bool         `cbor:"3,keyasint,omitempty"` // RestoreSettings must follow
	Omitted    []string     `cbor:"4,keyasint,omitempty"` // the settings that were not restored, and why
	Recovered  bool         `cbor:"5,keyasint,omitempty"` // a removed user mailbox is in use again
}

// RestoreToken is the fencing token of a restore. It is valid until the account is removed or another restore of it
// starts.
type RestoreToken struct {
	Login          mail.Login `cbor:"1,keyasint"`
	AccountCreated mail.Time  `cbor:"2,keyasint"`
	Seq            uint64     `cbor:"3,keyasint"`
}

func startRestore(tx *txn, c StartRestore) (out StartRestoreResult, err error) {
	dir := directory.Reader{R: tx.Tx}
	a, err := dir.StoredAccount(c.Login)
	if err != nil {
		return out, err
	}
	var state directory.RestoreState
	if out.Created = a == nil; out.Created {
		state = directory.RestoreState{AccountCreated: tx.Now, Customer: c.Customer, Incomplete: true}
		out.Omitted, err = recreateAccount(tx, c)
	} else if state, err = dir.RestoreState(a); err == nil && state.Customer != c.Customer {
		err = mail.Failf(mail.Conflict, "login %s now belongs to another customer: the account in the backup was created on %s, and the present one on %s; nothing was restored; "+
			"if it is the same customer, remove the present account while it is still empty, and repeat the restore",
			c.Login, c.Customer.Std().UTC().Format(time.RFC3339), state.Customer.Std().UTC().Format(time.RFC3339))
	}
	if out.Recovered = a != nil && a.Removed != 0; err == nil && out.Recovered {
		var results []directory.PutResult
		if results, out.Omitted, err = recoverMailboxes(tx, []directory.Account{*a}, c.By); err == nil {
			err = results[0].Err()
		}
	}
	if err == nil {
		err = folders.SetCluster{Cluster: c.Cluster}.Apply(&tx.Txn)
	}
	if err != nil {
		return out, err
	}
	state.Seq++
	out.Token, out.Incomplete = RestoreToken{c.Login, state.AccountCreated, state.Seq}, state.Incomplete
	if err := directory.PutRestoreState(tx.Tx, c.Login, state); err != nil {
		return out, err
	}
	attrs := map[string]any{"backup": c.Backup}
	if c.Scope != "" {
		attrs["only"] = c.Scope
	}
	return out, tx.audit(c.By, "backup restore", "account/"+string(c.Login), auditJSON(attrs), "")
}

// checkToken returns the restore state of the token's account, or mail.Conflict if the token is no longer valid.
func (tx *txn) checkToken(t RestoreToken) (state directory.RestoreState, err error) {
	dir := directory.Reader{R: tx.Tx}
	a, err := dir.Account(t.Login)
	if err != nil {
		return state, err
	}
	if a == nil || a.Created != t.AccountCreated {
		return state, mail.Failf(mail.Conflict, "account %s was removed during the restore", t.Login)
	}
	if state, err = dir.RestoreState(a); err == nil && (t.Seq == 0 || state.Seq != t.Seq) && !tx.replay.waiveLimit() {
		err = mail.Failf(mail.Conflict, "another restore of account %s has started; repeat this one when that has ended", t.Login)
	}
	return state, err
}

// RestoreFolders is the command that creates missing folders. Its result is their number.
type RestoreFolders struct {
	Token   RestoreToken             `cbor:"1,keyasint"`
	Folders []folders.RestoredFolder `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (RestoreFolders) Result() (_ int) { return }

func restoreFolders(tx *txn, c RestoreFolders) (int, error) {
	if _, err := tx.checkToken(c.Token); err != nil {
		return 0, err
	}
	return folders.RestoreFolders(&tx.Txn, c.Token.Login, c.Token.AccountCreated, c.Folders)
}

// RestoreMail is the command that stores messages from a backup. For its data and result, see
// spool.Txn.RestoreMessages.
type RestoreMail struct {
	Token    RestoreToken            `cbor:"1,keyasint"`
	Messages []spool.RestoredMessage `cbor:"2,keyasint"`
	Backup   string                  `cbor:"3,keyasint"` // its ID
}

func restoreMail(tx *txn, c RestoreMail, data []byte) ([]mail.ID, error) {
	if _, err := tx.checkToken(c.Token); err != nil {
		return nil, err
	}
	hold := spool.Hold{By: RestoreActor, Reason: "restored from backup " + c.Backup + ", and possibly delivered already", At: tx.Now}
	return tx.RestoreMessages(c.Token.Login, c.Messages, data, hold)
}

// The actions of AuditBackup.
const (
	BackupView  = "backup view"
	BackupPrune = "backup prune"

	ObjectsRestore = "objects restore"
)

// AuditBackup is the command that writes an audit record about the use of a backup repository.
type AuditBackup struct {
	By          string     `cbor:"1,keyasint"`
	Action      string     `cbor:"2,keyasint"`
	Login       mail.Login `cbor:"3,keyasint,omitempty"` // the account concerned, if any
	Description string     `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (AuditBackup) NoResult() {}

func auditBackup(tx *txn, c AuditBackup) error {
	object := "backups"
	if c.Login != "" {
		object = "account/" + string(c.Login)
	}
	return tx.audit(c.By, c.Action, object, auditJSON(map[string]any{"backup": c.Description}), "")
}
