package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// update is what one command does to the entries of one account. It keeps the rows of folders in
// step, and writes each of them once, at its end.
type update struct {
	*spool.Txn
	login   mail.Login
	folders []*cachedFolder
}

type cachedFolder struct {
	Folder
	dirty UIDRange // of entries that were changed; zero: none
}

// updateIndexed lets do change the entries of an account whose folders are sorted. Before that an entry may be of
// mail that was delivered or is held.
func updateIndexed(tx *spool.Txn, login mail.Login, fn func(*update) error) error {
	p, err := readProgress(tx.Tx, login)
	if err != nil {
		return err
	}
	if p.Phase < phaseDone {
		return errorf(mail.Conflict, "the folders of account %s are not open; log in again", login)
	}
	return runUpdate(tx, login, fn)
}

// runUpdate lets do change entries. What the spool tells meanwhile is a part of the change.
func runUpdate(tx *spool.Txn, login mail.Login, fn func(*update) error) error {
	u, prevHook := &update{Txn: tx, login: login}, tx.OnChange
	tx.OnChange = u.syncMessage
	defer func() { tx.OnChange = prevHook }()
	if err := fn(u); err != nil {
		return err
	}
	return u.flush()
}

// OnMessageChange is for spool.Txn.Changed. Mail moves whatever is wrong with the rows of folders.
func OnMessageChange(tx *spool.Txn, it spool.Item, msg *spool.Message) error {
	login := it.Queue.Login()
	tracked, err := tx.Tx.Get(accountKey(progressPrefix, login))
	if err != nil || tracked == nil {
		return err
	}
	u := update{Txn: tx, login: login}
	err = errors.Join(u.syncMessage(it, msg), u.flush())
	switch {
	case isCorrupt(err): // Sort mends it, and catches up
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

// notify wakes those who wait for news of the account.
func (u *update) notify() {
	u.Effects = append(u.Effects, spool.Effect{Kind: spool.EffectFolders, Login: u.login})
}

// adjustCounts notes that an entry has come (1) or gone (-1).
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

// putEntry writes an entry, and counts it.
func (u *update) putEntry(f *cachedFolder, e *Entry) error {
	f.adjustCounts(e, 1)
	for _, k := range e.FlagSet.Keywords {
		if keywordIndex(f.Keywords, k) < 0 && len(f.Keywords) < maxFolderKeywords {
			f.Keywords = append(f.Keywords, k)
		}
	}
	return u.Tx.Set(entryKey(u.login, f.ID, e.UID), kv.Encode(e))
}

// addEntry gives an entry the next number of a folder.
func (u *update) addEntry(folderID FolderID, e Entry) (entryRef, error) {
	f, err := u.folder(folderID)
	if err != nil {
		return entryRef{}, err
	}
	if f.UIDNext == MaxUID {
		return entryRef{}, errorf(mail.Limit, "folder %q has run out of UIDs", f.Name)
	}
	e.UID = f.UIDNext
	f.UIDNext++
	return entryRef{To: e.To, Folder: folderID, UID: e.UID}, u.putEntry(f, &e)
}

// deleteEntry takes an entry out of its folder.
func (u *update) deleteEntry(ref entryRef) error {
	f, err := u.folder(ref.Folder)
	if err != nil {
		return err
	}
	e, ok, err := Reader{R: u.Tx}.Entry(u.login, ref.Folder, ref.UID)
	if isCorrupt(err) {
		return u.deleteDamagedEntry(f, ref.UID, err)
	}
	if !ok {
		return err
	}
	f.adjustCounts(&e, -1)
	return u.Tx.Delete(entryKey(u.login, ref.Folder, ref.UID))
}

func (u *update) readRefs(it spool.Item) (refs []entryRef, err error) {
	if _, err = readRecord(u.Tx, refKey(it), &refs); isCorrupt(err) {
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

// syncMessage gives a message one entry for each copy that is offered, and no other. A nil message has left.
func (u *update) syncMessage(it spool.Item, msg *spool.Message) error {
	oldRefs, err := u.readRefs(it)
	if err != nil {
		return err
	}
	var offered []mail.Address
	if msg != nil {
		offered = msg.VisibleRecipients()
	}
	var newRefs []entryRef
	for _, ref := range oldRefs {
		switch i := slices.Index(offered, ref.To); {
		case i >= 0:
			offered = slices.Delete(offered, i, i+1)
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
	for _, to := range offered {
		ref, err := u.addEntry(defaultFolder(it), Entry{ID: it.ID, To: to, Date: msg.Arrived})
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

// defaultFolder is the folder in which a message stands at first.
func defaultFolder(it spool.Item) FolderID {
	if it.Queue.IsAccount() {
		return Waiting
	}
	return Inbox
}

// hideEntry takes the entry of a held message out of its folder, and remembers it. Else a hold of all that an
// account has would end with all of it in Inbox, unread, for the next POP3 client to take away.
func (u *update) hideEntry(msg *spool.Message, ref entryRef) (entryRef, error) {
	if ref.Held != nil {
		return ref, nil
	}
	e, ok, err := Reader{R: u.Tx}.Entry(u.login, ref.Folder, ref.UID)
	if err != nil && !isCorrupt(err) {
		return ref, err
	}
	if !ok {
		e = Entry{ID: msg.ID, To: ref.To, Date: msg.Arrived}
	}
	return entryRef{To: ref.To, Folder: ref.Folder, Held: &e}, u.deleteEntry(ref)
}

// unhideEntry puts an entry back that was hidden, with a new number.
func (u *update) unhideEntry(it spool.Item, ref entryRef) (entryRef, error) {
	if ref.Held == nil {
		return ref, nil
	}
	if _, err := u.folder(ref.Folder); mail.KindOf(err) == mail.NotFound { // it looked empty, and was removed
		ref.Folder = defaultFolder(it)
	} else if err != nil {
		return ref, err
	}
	return u.addEntry(ref.Folder, *ref.Held)
}

// storeInFolder lets keep put one message into the spool, or one more recipient into a message. His entry is then like e, in
// a folder of choice. Its number is 0 if nothing was kept.
func (u *update) storeInFolder(folderID FolderID, e Entry, store func() error) (uid UID, err error) {
	prevHook := u.OnChange
	defer func() { u.OnChange = prevHook }()
	u.OnChange = func(it spool.Item, msg *spool.Message) error {
		if msg == nil { // a damaged one was set aside on the way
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
