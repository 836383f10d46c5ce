package folders

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// MaxIndexBatch is how many messages one Sort looks at, for nothing else is applied meanwhile.
const MaxIndexBatch = 2000

// Any stranger can give a message a thousand entries. It counts once more for so many recipients, or
// for so many bytes of its places.
const (
	recipientsPerUnit = 8
	refBytesPerUnit   = 512
)

// Index makes an account's folders where it has none, lets them follow the spool from now on, and
// takes the next step by which they catch up with the mail that is there.
type Index struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Cluster string     `cbor:"2,keyasint"` // see Restored
	Limit   int        `cbor:"3,keyasint"`
}

// indexProgress is how far that has come.
type indexProgress struct {
	Phase indexPhase `cbor:"1,keyasint,omitempty"`
	After mail.ID    `cbor:"2,keyasint,omitempty"`
}

// readProgress gives the beginning where there is no row, or a damaged one.
func readProgress(r kv.Reader, login mail.Login) (p indexProgress, err error) {
	if _, err = readRecord(r, accountKey(progressPrefix, login), &p); isCorrupt(err) {
		return indexProgress{}, nil
	}
	return p, err
}

// indexPhase is what is looked at. Entries lose their mail only while nothing follows the spool: see Suspend.
type indexPhase uint8

const (
	phasePruneMailbox indexPhase = iota
	phasePruneQueue
	phaseIndexMailbox
	phaseIndexQueue
	phaseDone
)

// Apply reports whether all is sorted. made is when the account was.
func (cmd Index) Apply(tx *spool.Txn, created mail.Time) (done bool, err error) {
	if cmd.Limit < 1 || cmd.Limit > MaxIndexBatch {
		return false, errorf(mail.Invalid, "cannot sort %d messages at once; use 1 to %d", cmd.Limit, MaxIndexBatch)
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

// ensureFolders sees to it that an account has folders, and that they can be read.
func ensureFolders(tx *spool.Txn, login mail.Login, created mail.Time) error {
	mb, err := Reader{R: tx.Tx}.Mailbox(login)
	if isCorrupt(err) {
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

// createDefaults makes the folders that an account begins with. Those of an earlier one of its name go.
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

// indexBatch looks at the next messages of a step, until they count for so many, and says for how many they did.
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
			if merr != nil && !isCorrupt(merr) {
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
	if isCorrupt(err) { // such a message is nobody's until it is mended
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
