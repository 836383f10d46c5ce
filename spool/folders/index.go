package folders

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// MaxIndexBatch is the maximum number of messages that one Index command processes. It is limited because no other
// command is applied in the meantime.
const MaxIndexBatch = 2000

// Any external sender can create a thousand entries with one message. A message therefore counts as one more unit
// of Index.Limit for every recipientsPerUnit recipients, or every refBytesPerUnit bytes of entry references.
const (
	recipientsPerUnit = 8
	refBytesPerUnit   = 512
)

// Index is the command that brings an account's folders up to date. It creates the default folders if there are
// none, makes the folders track the spool from now on, and indexes the next batch of existing mail.
type Index struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Cluster string     `cbor:"2,keyasint"` // see SetCluster
	Limit   int        `cbor:"3,keyasint"`
}

// indexProgress records where the next Index command continues.
type indexProgress struct {
	Phase indexPhase `cbor:"1,keyasint,omitempty"`
	After mail.ID    `cbor:"2,keyasint,omitempty"`
}

// readProgress returns an account's indexing progress. If the record is missing or damaged, indexing starts from
// the beginning.
func readProgress(r kv.Reader, login mail.Login) (p indexProgress, err error) {
	if _, err = readRecord(r, accountKey(progressPrefix, login), &p); mail.IsUndecodable(err) {
		return indexProgress{}, nil
	}
	return p, err
}

// indexPhase is a stage of indexing. The prune phases delete orphaned entries, which arise only while the folders
// do not track the spool (see RecordKinds). The index phases add missing entries.
type indexPhase uint8

const (
	phasePruneMailbox indexPhase = iota
	phasePruneQueue
	phaseIndexMailbox
	phaseIndexQueue
	phaseDone
)

// Apply indexes one batch and reports whether indexing is complete. created is the creation time of the account.
func (cmd Index) Apply(tx *spool.Txn, created mail.Time) (done bool, err error) {
	if cmd.Limit < 1 || cmd.Limit > MaxIndexBatch {
		return false, mail.Failf(mail.Invalid, "cannot sort %d messages at once; use 1 to %d", cmd.Limit, MaxIndexBatch)
	}
	if err := (SetCluster{cmd.Cluster}).Apply(tx); err != nil {
		return false, err
	}
	if err := ensureFolders(tx, cmd.Login, created); err != nil {
		return false, err
	}
	p, err := readProgress(tx.Tx, cmd.Login)
	if err != nil {
		return false, err
	}
	err = runUpdate(tx, cmd.Login, func(u *update) error {
		for budget := cmd.Limit; budget > 0 && p.Phase < phaseDone; {
			n, last, err := u.indexBatch(p, budget)
			if err != nil {
				return err
			}
			if p.After, budget = last, budget-n; budget > 0 {
				p = indexProgress{Phase: p.Phase + 1}
			}
		}
		return nil
	})
	return p.Phase == phaseDone, errors.Join(err, tx.Tx.Set(accountKey(progressPrefix, cmd.Login), kv.Encode(p)))
}

// ensureFolders creates an account's default folders if it has none, and repairs damaged mailbox and folder
// records.
func ensureFolders(tx *spool.Txn, login mail.Login, created mail.Time) error {
	mb, err := Reader{R: tx.Tx}.Mailbox(login)
	if mail.IsUndecodable(err) {
		mb, err = repairMailbox(tx, login, created, err)
	}
	switch {
	case err != nil:
	case mb.LastFolderID != 0 && mb.AccountCreated == created:
		err = repairFolders(tx, login, &mb)
	default:
		mb = Mailbox{AccountCreated: created}
		err = mb.createDefaults(tx, login)
	}
	if err != nil {
		return err
	}
	return tx.Tx.Set(accountKey(mailboxPrefix, login), kv.Encode(mb))
}

// createDefaults creates an account's initial folders. It first deletes those of any earlier account with the same
// login.
func (mb *Mailbox) createDefaults(tx *spool.Txn, login mail.Login) error {
	if err := deleteFolders(tx.Tx, login); err != nil {
		return err
	}
	defaults := []Folder{{Name: InboxName}, {Name: WaitingName}}
	for _, use := range specialUses() {
		defaults = append(defaults, Folder{Name: string(use), SpecialUse: use})
	}
	for _, f := range defaults {
		if err := errors.Join(mb.createFolder(tx, login, f), mb.subscribe(f.Name)); err != nil {
			return err
		}
	}
	return nil
}

// indexBatch processes messages of the current phase until it has used limit units of work. It returns the units
// used and the last message ID.
func (u *update) indexBatch(p indexProgress, limit int) (n int, last mail.ID, err error) {
	queue, reader := spool.MailboxQueue(u.login), spool.Reader{R: u.Tx}
	if p.Phase == phasePruneQueue || p.Phase == phaseIndexQueue {
		queue = spool.AccountQueue(u.login)
	}
	var msgs []spool.Message
	var missing []mail.ID
	if p.Phase >= phaseIndexMailbox {
		for msg := range reader.Messages(queue, p.After, &err) {
			if msgs, last, n = append(msgs, msg), msg.ID, n+1+len(msg.To)/recipientsPerUnit; n >= limit {
				break
			}
		}
	} else {
		first := refKey(spool.Item{Queue: queue, ID: p.After})
		for k, v := range u.Tx.Scan(append(first, 0), kv.PrefixEnd(first[:len(first)-8]), &err) {
			last, n = mail.ID(keySuffix(k)), n+1+len(v)/refBytesPerUnit
			_, exists, merr := reader.Message(queue, last)
			if merr != nil && !mail.IsUndecodable(merr) {
				return 0, 0, merr
			}
			if !exists {
				missing = append(missing, last)
			}
			if n >= limit {
				break
			}
		}
	}
	if mail.IsUndecodable(err) { // a damaged message is in no folder until it is repaired
		err = nil
	}
	for i := 0; err == nil && i < len(missing); i++ {
		err = u.syncMessage(spool.Item{Queue: queue, ID: missing[i]}, nil)
	}
	for i := 0; err == nil && i < len(msgs); i++ {
		it := spool.Item{Queue: queue, ID: msgs[i].ID}
		if err = u.repairEntries(it); err == nil {
			err = u.syncMessage(it, &msgs[i])
		}
	}
	return n, last, err
}
