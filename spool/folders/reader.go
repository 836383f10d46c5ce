package folders

import (
	"cmp"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Reader reads folders, entries and leases. Each call sees the latest applied state. Its errors are either disk
// errors or, for an undecodable record, of kind mail.Broken.
type Reader struct{ R kv.Reader }

// IsIndexed reports whether the folders of the account with the given creation time are up to date with its mail.
// If not, the caller must propose Index.
func (r Reader) IsIndexed(login mail.Login, created mail.Time) (bool, error) {
	if p, err := readProgress(r.R, login); err != nil || p.Phase < phaseDone {
		return false, err
	}
	mb, err := r.Mailbox(login)
	if mail.IsUndecodable(err) {
		return false, nil
	}
	return mb.AccountCreated == created, err
}

// Mailbox returns an account's Mailbox record, or the zero value if its folders were never opened.
func (r Reader) Mailbox(login mail.Login) (mb Mailbox, err error) {
	_, err = readRecord(r.R, accountKey(mailboxPrefix, login), &mb)
	return mb, err
}

// Folder returns a folder, or an error of kind mail.NotFound if it does not exist.
func (r Reader) Folder(login mail.Login, id FolderID) (Folder, error) {
	f := Folder{ID: id}
	ok, err := readRecord(r.R, folderKey(login, id), &f)
	if err == nil && !ok {
		err = mail.Failf(mail.NotFound, "the folder no longer exists")
	}
	if err != nil {
		return f, err
	}
	e, err := readEpoch(r.R)
	e.advance(&f)
	return f, err
}

// Folders returns all folders of an account, oldest first.
func (r Reader) Folders(login mail.Login) (folders []Folder, err error) {
	e, err := readEpoch(r.R)
	if err != nil {
		return nil, err
	}
	prefix := accountKey(folderPrefix, login)
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		f := Folder{ID: FolderID(keySuffix(k))}
		if derr := decode(k, v, &f); derr != nil {
			return nil, derr
		}
		e.advance(&f)
		folders = append(folders, f)
	}
	return folders, err
}

// Entry returns the entry with the given UID, and reports whether it exists.
func (r Reader) Entry(login mail.Login, folderID FolderID, uid UID) (e Entry, ok bool, err error) {
	e.UID = uid
	ok, err = readRecord(r.R, entryKey(login, folderID, uid), &e)
	return e, ok && err == nil, err
}

// Entries yields a folder's entries within a UID range, in order, skipping undecodable ones. The iteration pins the
// state as it was at the start, so the loop body must not block.
func (r Reader) Entries(login mail.Login, folderID FolderID, uids UIDRange, err *error) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		if uids.From > uids.To {
			return
		}
		for k, v := range r.R.Scan(entryKey(login, folderID, uids.From), append(entryKey(login, folderID, uids.To), 0), err) {
			e := Entry{UID: UID(keySuffix(k))}
			if decode(k, v, &e) == nil && !yield(e) {
				return
			}
		}
	}
}

// NewestFirst yields a folder's entries with UIDs less than below, or all of them if below is 0, in descending
// order. Each step is a separate seek, so no state stays pinned.
func (r Reader) NewestFirst(login mail.Login, folderID FolderID, below UID, err *error) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for upper := cmp.Or(below, MaxUID); upper > 0; {
			k, v, lerr := r.R.Last(entryKey(login, folderID, 0), entryKey(login, folderID, upper))
			if lerr != nil || k == nil {
				*err = cmp.Or(*err, lerr)
				return
			}
			upper = UID(keySuffix(k))
			e := Entry{UID: upper}
			if decode(k, v, &e) == nil && !yield(e) {
				return
			}
		}
	}
}

// FiledCopies yields the copies that a customer has put in folders other than Inbox and Waiting.
func (r Reader) FiledCopies(login mail.Login, err *error) iter.Seq[Copy] {
	return func(yield func(Copy) bool) {
		for k, v := range r.R.Scan(entryKey(login, Waiting+1, 0), kv.PrefixEnd(accountKey(entryPrefix, login)), err) {
			var e Entry
			if decode(k, v, &e) == nil && !e.AutoFiled && !yield(Copy{ID: e.ID, To: e.To}) {
				return
			}
		}
	}
}

// Lease returns an account's lease, which may have expired, or the zero value if there is none.
func (r Reader) Lease(login mail.Login) (l Lease, err error) {
	if _, err = readRecord(r.R, accountKey(leasePrefix, login), &l); mail.IsUndecodable(err) {
		return Lease{}, nil // a damaged lease would soon have expired anyway
	}
	return l, err
}
