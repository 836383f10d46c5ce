package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Placements returns the folder, flags and date of each copy of msg that has changed since it arrived, or that
// arrived in Junk. It skips damaged records: such a copy is restored as new mail.
func Placements(tx *spool.Txn, msg *spool.Message) ([]spool.Placement, error) {
	it := spool.Item{Queue: msg.Queue, ID: msg.ID}
	var refs []entryRef
	if _, err := readRecord(tx.Tx, refKey(it), &refs); err != nil {
		return nil, ignoreUnusable(err)
	}
	var out []spool.Placement
	junk := arrivesInJunk(tx, msg) // without a placement, a copy in Inbox would return to Junk
	for _, ref := range refs {
		if !slices.ContainsFunc(msg.To, func(to spool.Recipient) bool { return to.Address == ref.To }) {
			continue
		}
		saved, err := placementOf(Reader{R: tx.Tx}, msg, ref, junk)
		if ignoreUnusable(err) != nil {
			return nil, err
		}
		if junk || saved.AutoFiled || saved.Folder != "" || saved.Flags != 0 || len(saved.Keywords) > 0 || saved.Date != msg.Arrived {
			out = append(out, saved)
		}
	}
	return out, nil
}

// placementOf returns the placement of the copy that ref points to. On error it returns as much as it could read.
// junk means that msg arrives in Junk.
func placementOf(r Reader, msg *spool.Message, ref entryRef, junk bool) (spool.Placement, error) {
	login, out := msg.Queue.Login(), spool.Placement{To: ref.To, Date: msg.Arrived, AutoFiled: junk}
	e := ref.Held
	if e == nil {
		entry, ok, err := r.Entry(login, ref.Folder, ref.UID)
		if !ok {
			return out, err
		}
		e = &entry
	}
	out.Date, out.Flags, out.Keywords, out.AutoFiled = e.Date, uint8(e.FlagSet.Flags), e.FlagSet.Keywords, e.AutoFiled
	if ref.Folder <= Waiting {
		return out, nil
	}
	f, err := r.Folder(login, ref.Folder)
	if err == nil {
		out.Folder, out.FolderID, out.UIDValidity = f.Name, uint32(f.ID), f.UIDValidity
	}
	return out, err
}

// ignoreUnusable returns nil for an error that must not keep mail from being moved: a damaged record, or
// a folder that does not exist or cannot be created.
func ignoreUnusable(err error) error {
	if kind := mail.KindOf(err); mail.IsUndecodable(err) || kind == mail.NotFound || kind == mail.Limit || kind == mail.Invalid {
		return nil
	}
	return err
}

// RestorePlacements prepares the entries of a message that the spool is about to write. They are stored like the
// entries of a held message, so OnMessageChange adds them to their folders as soon as the message is visible.
//
// created is the creation time of the account. deleted means that the customer deleted the message: its \Deleted
// flag is then cleared, or the next EXPUNGE would delete it again.
func RestorePlacements(tx *spool.Txn, it spool.Item, created mail.Time, saved []spool.Placement, deleted bool) error {
	u := &update{Txn: tx, login: it.Queue.Login()}
	if err := u.ensureTracked(created); err != nil {
		return ignoreUnusable(err)
	}
	refs, err := u.readRefs(it)
	if err != nil {
		return ignoreUnusable(err)
	}
	for _, s := range saved {
		if slices.ContainsFunc(refs, func(ref entryRef) bool { return ref.To == s.To }) {
			continue
		}
		folderID, err := u.restoreFolder(&s)
		if ignoreUnusable(err) != nil {
			return err
		}
		e := &Entry{ID: it.ID, To: s.To, Date: s.Date, FlagSet: FlagSet{Flags(s.Flags), s.Keywords}, AutoFiled: s.AutoFiled && it.Queue.IsMailbox()}
		if folderID == 0 {
			folderID = defaultFolder(it)
		}
		if deleted {
			e.FlagSet.Flags &^= Deleted
		}
		refs = append(refs, entryRef{To: s.To, Folder: folderID, Held: e})
	}
	return u.putRefs(it, refs)
}

// ensureTracked creates the folders of an account that has none, for example because it was removed and added
// again, and makes them track the spool. The next Index command indexes the account's other mail.
func (u *update) ensureTracked(created mail.Time) error {
	k := accountKey(progressPrefix, u.login)
	if v, err := u.Tx.Get(k); err != nil || v != nil {
		return err
	}
	if err := ensureFolders(u.Txn, u.login, created); err != nil {
		return err
	}
	return u.Tx.Set(k, kv.Encode(indexProgress{}))
}

// restoreFolder returns the folder of a placement: the original one even if it was renamed, otherwise the
// one with its name, which is created if necessary. It returns 0 if the copy belongs where mail arrives.
func (u *update) restoreFolder(s *spool.Placement) (FolderID, error) {
	if s.Folder == "" {
		return 0, nil
	}
	r := Reader{R: u.Tx}
	f, err := r.Folder(u.login, FolderID(s.FolderID))
	if ignoreUnusable(err) != nil {
		return 0, err
	}
	if err == nil && f.UIDValidity == s.UIDValidity {
		return f.ID, nil
	}
	folders, err := r.Folders(u.login)
	if err != nil {
		return 0, err
	}
	return u.findOrCreateFolder(folders, s.Folder)
}

// findOrCreateFolder returns the folder with a name, given all of the account's folders. It subscribes to a new one.
func (u *update) findOrCreateFolder(folders []Folder, name string) (FolderID, error) {
	if f := findByName(folders, name); f != nil {
		return f.ID, nil
	}
	mb, err := Reader{R: u.Tx}.Mailbox(u.login)
	if err != nil {
		return 0, err
	}
	if err := (&Manage{Login: u.login, Name: name}).create(u.Txn, &mb, folders); err != nil {
		return 0, err
	}
	u.notify()
	return mb.LastFolderID, errors.Join(ignoreUnusable(mb.subscribe(name)), u.Tx.Set(accountKey(mailboxPrefix, u.login), kv.Encode(mb)))
}
