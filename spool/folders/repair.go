package folders

import (
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// An undecodable record must not permanently hide mail from its customer (guarantee C15). It is set aside, as in
// package spool, and rebuilt from the remaining records. Mail does not wait for the repair. If an entry cannot be
// written, the account is marked as not indexed, and the next Index command repairs and reindexes it.
//
//	Cp/  rebuilt from the entries by any command that needs it
//	Ce/  Index gives the message a new entry, without flags
//	Cf/  Index rebuilds it from the entries, with a new UIDVALIDITY and possibly a new name
//	Cb/  Index rebuilds it from the folders, and subscribes to all of them
//	Cs/  Index starts over
//	Cl/  treated as no lease
//	C/   SetCluster rebuilds it from the folders, and skips the UIDs ahead

// reportDamage emits a spool.EffectDamaged to alert the operator to a damaged record.
func reportDamage(tx *spool.Txn, login mail.Login, cause error) {
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectDamaged, Queue: spool.MailboxQueue(login), Login: login, Text: cause.Error()})
}

func setAside(tx *spool.Txn, login mail.Login, k []byte, cause error) error {
	reportDamage(tx, login, cause)
	return kv.SetAside(tx.Tx, k, int64(tx.Now))
}

// repairRefs rebuilds a message's damaged reference record by scanning all of the account's entries.
func (u *update) repairRefs(it spool.Item, cause error) (refs []entryRef, err error) {
	prefix := accountKey(entryPrefix, u.login)
	for k, v := range u.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		var e Entry
		if folderID := FolderID(keySuffix(k) >> 32); decode(k, v, &e) == nil && e.Copy(folderID).Item(u.login) == it {
			refs = append(refs, entryRef{To: e.To, Folder: folderID, UID: UID(keySuffix(k))})
		}
	}
	if err != nil {
		return nil, err
	}
	if err := setAside(u.Txn, u.login, refKey(it), cause); err != nil {
		return nil, err
	}
	return refs, u.putRefs(it, refs)
}

// repairEntries deletes a message's references to missing or undecodable entries.
func (u *update) repairEntries(it spool.Item) error {
	refs, err := u.readRefs(it)
	if err != nil {
		return err
	}
	for _, ref := range refs {
		_, ok, err := Reader{R: u.Tx}.Entry(u.login, ref.Folder, ref.UID)
		if err != nil && !mail.IsUndecodable(err) {
			return err
		}
		if ok || ref.Held != nil {
			continue
		}
		if err := u.deleteEntryAndRef(it, ref); err != nil {
			return err
		}
	}
	return nil
}

// deleteDamagedEntry sets aside an undecodable entry. It recounts the folder, because the entry's Seen flag is
// unknown.
func (u *update) deleteDamagedEntry(f *cachedFolder, uid UID, cause error) error {
	if err := setAside(u.Txn, u.login, entryKey(u.login, f.ID, uid), cause); err != nil {
		return err
	}
	f.adjustCounts(&Entry{UID: uid}, 0)
	_, err := f.recount(u.Tx, u.login)
	return err
}

// recount recomputes f.Messages and f.Unseen from the entries, and returns the highest UID.
func (f *Folder) recount(r kv.Reader, login mail.Login) (last UID, err error) {
	f.Messages, f.Unseen = 0, 0
	for k, v := range r.Scan(entryKey(login, f.ID, 0), entryKey(login, f.ID, MaxUID), &err) {
		var e Entry
		last = UID(keySuffix(k))
		if f.Messages++; decode(k, v, &e) != nil || e.FlagSet.Flags&Seen == 0 {
			f.Unseen++
		}
	}
	return last, err
}

// repairFolders rebuilds an account's undecodable folder records.
func repairFolders(tx *spool.Txn, login mail.Login, mb *Mailbox) (err error) {
	var intact, damaged []Folder
	prefix := accountKey(folderPrefix, login)
	for k, v := range tx.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		f := Folder{ID: FolderID(keySuffix(k))}
		if derr := decode(k, v, &f); derr != nil {
			reportDamage(tx, login, derr)
			damaged = append(damaged, Folder{ID: f.ID})
		} else {
			intact = append(intact, f)
		}
	}
	if err != nil {
		return err
	}
	for _, f := range damaged {
		f.Name = fallbackName(f.ID, intact)
		last, err := f.recount(tx.Tx, login)
		if err == nil {
			err = kv.SetAside(tx.Tx, folderKey(login, f.ID), int64(tx.Now))
		}
		if f.UIDNext = last + 1; err == nil {
			err = mb.putWithNewValidity(tx, login, f)
		}
		if err != nil {
			return err
		}
		_ = mb.subscribe(f.Name) // at the subscription limit, the folder still appears in a full listing
	}
	return nil
}

// fallbackName returns a unique name for a folder whose name was lost.
func fallbackName(id FolderID, others []Folder) string {
	switch id {
	case Inbox:
		return InboxName
	case Waiting:
		return WaitingName
	}
	name := fmt.Sprintf("Found %d", id)
	for findByName(others, name) != nil {
		name += "+"
	}
	return name
}

// repairMailbox sets aside an account's Mailbox record and returns one rebuilt from its folders.
func repairMailbox(tx *spool.Txn, login mail.Login, created mail.Time, cause error) (mb Mailbox, err error) {
	mb.AccountCreated = created
	prefix := accountKey(folderPrefix, login)
	for k, v := range tx.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		var f Folder
		if mb.LastFolderID = FolderID(keySuffix(k)); decode(k, v, &f) == nil {
			mb.LastUIDValidity, mb.Subscribed = max(mb.LastUIDValidity, f.UIDValidity), append(mb.Subscribed, f.Name)
		}
	}
	if slices.Sort(mb.Subscribed); err != nil {
		return mb, err
	}
	return mb, setAside(tx, login, accountKey(mailboxPrefix, login), cause)
}

// repairEpoch sets aside the uidEpoch record and returns a replacement. That has the highest UIDOffset of any
// folder, and an ID that matches no real cluster.
func repairEpoch(tx *spool.Txn, cause error) (e uidEpoch, err error) {
	e = uidEpoch{Cluster: "unknown", Since: tx.Now}
	for k, v := range tx.Tx.Scan([]byte(folderPrefix), kv.PrefixEnd([]byte(folderPrefix)), &err) {
		var f Folder
		if decode(k, v, &f) == nil {
			e.UIDOffset = max(e.UIDOffset, f.UIDOffset)
		}
	}
	if err != nil {
		return e, err
	}
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectDamaged, Text: cause.Error()})
	return e, kv.SetAside(tx.Tx, []byte(epochKey), int64(tx.Now))
}
