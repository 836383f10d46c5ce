package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// update holds one command's changes to the entries of one account. It caches the affected folder records, keeps
// their counts current, and writes each once in flush.
type update struct {
	*spool.Txn
	login   mail.Login
	folders []*cachedFolder
	junk    FolderID // the result of junkFolder, or 0
}

// cachedFolder is a folder record that an update has loaded.
type cachedFolder struct {
	Folder
	dirty UIDRange // covers the changed entries; zero if there are none

	keepUID UID // if not 0, the UID of the next entry; see update.claimUID
}

// updateIndexed is like runUpdate, but fails unless the account is fully indexed. Until then, an entry may refer to
// mail that has been delivered or is on hold.
func updateIndexed(tx *spool.Txn, login mail.Login, fn func(*update) error) error {
	p, err := readProgress(tx.Tx, login)
	if err != nil {
		return err
	}
	if p.Phase < phaseDone {
		return mail.Failf(mail.Conflict, "the folders of account %s are not open; log in again", login)
	}
	return runUpdate(tx, login, fn)
}

// runUpdate calls fn with a new update and then flushes it. Changes that the spool reports during fn become part of
// the same update.
func runUpdate(tx *spool.Txn, login mail.Login, fn func(*update) error) error {
	u, prevHook := &update{Txn: tx, login: login}, tx.OnChange
	tx.OnChange = u.syncMessage
	defer func() { tx.OnChange = prevHook }()
	if err := fn(u); err != nil {
		return err
	}
	return u.flush()
}

// OnMessageChange updates the entries of a message that the spool has written or removed. It implements
// spool.Txn.OnChange. Damaged folder records are reported, but never block the spool's change.
func OnMessageChange(tx *spool.Txn, it spool.Item, msg *spool.Message) error {
	login := it.Queue.Login()
	tracked, err := tx.Tx.Get(accountKey(progressPrefix, login))
	if err != nil || tracked == nil {
		return err
	}
	u := update{Txn: tx, login: login}
	err = errors.Join(u.syncMessage(it, msg), u.flush())
	switch {
	case mail.IsUndecodable(err): // the next Index command repairs the record and reindexes
		reportDamage(tx, login, err)
		return tx.Tx.Set(accountKey(progressPrefix, login), kv.Encode(indexProgress{}))
	case mail.KindOf(err) == mail.Limit || mail.KindOf(err) == mail.NotFound:
		reportDamage(tx, login, err)
		return nil
	}
	return err
}

func (u *update) folder(id FolderID) (*cachedFolder, error) {
	for _, f := range u.folders {
		if f.ID == id {
			return f, nil
		}
	}
	f, err := Reader{R: u.Tx}.Folder(u.login, id)
	if err != nil {
		return nil, err
	}
	u.folders = append(u.folders, &cachedFolder{Folder: f})
	return u.folders[len(u.folders)-1], nil
}

func (u *update) flush() error {
	changed := false
	for _, f := range u.folders {
		if f.dirty == (UIDRange{}) {
			continue
		}
		changed = true
		f.recordChange(f.dirty)
		if err := u.Tx.Set(folderKey(u.login, f.ID), kv.Encode(&f.Folder)); err != nil {
			return err
		}
	}
	if changed {
		u.notify()
	}
	return nil
}

// notify emits a spool.EffectFolders to wake the sessions that watch the account.
func (u *update) notify() {
	u.Effects = append(u.Effects, spool.Effect{Kind: spool.EffectFolders, Login: u.login})
}

// adjustCounts updates f's counts for an added (delta 1) or removed (delta -1) entry, and marks its UID as changed.
func (f *cachedFolder) adjustCounts(e *Entry, delta int64) {
	f.Messages += delta
	if e.FlagSet.Flags&Seen == 0 {
		f.Unseen += delta
	}
	if f.dirty.From == 0 || e.UID < f.dirty.From {
		f.dirty.From = e.UID
	}
	f.dirty.To = max(f.dirty.To, e.UID)
}

// putEntry stores an entry and adds it to the folder's counts and keywords.
func (u *update) putEntry(f *cachedFolder, e *Entry) error {
	f.adjustCounts(e, 1)
	for _, k := range e.FlagSet.Keywords {
		if keywordIndex(f.Keywords, k) < 0 && len(f.Keywords) < maxFolderKeywords {
			f.Keywords = append(f.Keywords, k)
		}
	}
	return u.Tx.Set(entryKey(u.login, f.ID, e.UID), kv.Encode(e))
}

// addEntry stores e in a folder under the next UID.
func (u *update) addEntry(folderID FolderID, e Entry) (entryRef, error) {
	f, err := u.folder(folderID)
	if err != nil {
		return entryRef{}, err
	}
	if e.UID, f.keepUID = f.keepUID, 0; e.UID == 0 {
		imported, err := importedFolderTable.GetOrZero(u.Tx, importedFolderKey(u.login, folderID))
		if err != nil {
			return entryRef{}, err
		}
		e.UID = max(f.UIDNext, imported.FirstOwnUID)
	}
	if e.UID == MaxUID {
		return entryRef{}, mail.Failf(mail.Limit, "folder %q has run out of UIDs", f.Name)
	}
	f.UIDNext = max(f.UIDNext, e.UID+1)
	return entryRef{To: e.To, Folder: folderID, UID: e.UID}, u.putEntry(f, &e)
}

// deleteEntry removes an entry from its folder. The caller must update the message's references.
func (u *update) deleteEntry(ref entryRef) error {
	f, err := u.folder(ref.Folder)
	if err != nil {
		return err
	}
	e, ok, err := Reader{R: u.Tx}.Entry(u.login, ref.Folder, ref.UID)
	if mail.IsUndecodable(err) {
		return u.deleteDamagedEntry(f, ref.UID, err)
	}
	if !ok {
		return err
	}
	f.adjustCounts(&e, -1)
	return u.Tx.Delete(entryKey(u.login, ref.Folder, ref.UID))
}

func (u *update) readRefs(it spool.Item) (refs []entryRef, err error) {
	if _, err = readRecord(u.Tx, refKey(it), &refs); mail.IsUndecodable(err) {
		return u.repairRefs(it, err)
	}
	return refs, err
}

func (u *update) putRefs(it spool.Item, refs []entryRef) error {
	if len(refs) == 0 {
		return u.Tx.Delete(refKey(it))
	}
	return u.Tx.Set(refKey(it), kv.Encode(refs))
}

// syncMessage ensures that a message has exactly one entry for each visible recipient. A nil msg means that the
// message has left its queue.
func (u *update) syncMessage(it spool.Item, msg *spool.Message) error {
	oldRefs, err := u.readRefs(it)
	if err != nil {
		return err
	}
	var visible []mail.Address
	if msg != nil {
		visible = msg.VisibleRecipients()
	}
	var newRefs []entryRef
	for _, ref := range oldRefs {
		switch i := slices.Index(visible, ref.To); {
		case i >= 0:
			visible = slices.Delete(visible, i, i+1)
			ref, err = u.unhideEntry(it, ref)
			newRefs = append(newRefs, ref)
		case msg != nil && slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return r.Address == ref.To }):
			ref, err = u.hideEntry(msg, ref)
			newRefs = append(newRefs, ref)
		case ref.Held == nil:
			err = u.deleteEntry(ref)
		}
		if err != nil {
			return err
		}
	}
	for _, to := range visible {
		junk := len(oldRefs) == 0 && arrivesInJunk(u.Txn, msg) // a later recipient has been released from quarantine
		ref, err := u.addNewEntry(it, Entry{ID: it.ID, To: to, Date: msg.Arrived, AutoFiled: junk})
		if err != nil {
			return err
		}
		newRefs = append(newRefs, ref)
	}
	if slices.Equal(newRefs, oldRefs) {
		return nil
	}
	return u.putRefs(it, newRefs)
}

// defaultFolder returns the folder in which a new message appears.
func defaultFolder(it spool.Item) FolderID {
	if it.Queue.IsAccount() {
		return Waiting
	}
	return Inbox
}

// hideEntry removes a held message's entry from its folder and saves it in the returned reference. Without that,
// holding and releasing all of an account's mail would put it all in Inbox, unread, for the next POP3 client to
// remove.
func (u *update) hideEntry(msg *spool.Message, ref entryRef) (entryRef, error) {
	if ref.Held != nil {
		return ref, nil
	}
	e, ok, err := Reader{R: u.Tx}.Entry(u.login, ref.Folder, ref.UID)
	if err != nil && !mail.IsUndecodable(err) {
		return ref, err
	}
	if !ok {
		e = Entry{ID: msg.ID, To: ref.To, Date: msg.Arrived}
	}
	return entryRef{To: ref.To, Folder: ref.Folder, Held: &e}, u.deleteEntry(ref)
}

// unhideEntry restores an entry saved by hideEntry, with a new UID.
func (u *update) unhideEntry(it spool.Item, ref entryRef) (entryRef, error) {
	if ref.Held == nil {
		return ref, nil
	}
	if _, err := u.folder(ref.Folder); mail.KindOf(err) == mail.NotFound { // the folder appeared empty and was removed
		ref.Folder = defaultFolder(it)
	} else if err != nil {
		return ref, err
	}
	if ref.Folder == defaultFolder(it) {
		return u.addNewEntry(it, *ref.Held)
	}
	return u.addEntry(ref.Folder, *ref.Held)
}

// storeInFolder calls store, which must add one message to the spool or one recipient to a message. It creates that
// recipient's entry in the given folder, with the date and flags of e. It returns the UID, or 0 if nothing was
// stored.
func (u *update) storeInFolder(folderID FolderID, e Entry, store func() error) (uid UID, err error) {
	prevHook := u.OnChange
	defer func() { u.OnChange = prevHook }()
	u.OnChange = func(it spool.Item, msg *spool.Message) error {
		if msg == nil { // a damaged message was set aside as a side effect
			return prevHook(it, nil)
		}
		refs, err := u.readRefs(it)
		if err != nil {
			return err
		}
		e.ID, e.To = msg.ID, msg.To[len(msg.To)-1].Address
		ref, err := u.addEntry(folderID, e)
		if err != nil {
			return err
		}
		uid = ref.UID
		return u.putRefs(it, append(refs, ref))
	}
	err = store()
	return uid, err
}
