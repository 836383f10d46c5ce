package folders

import (
	"cmp"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Reader reads folders. It sees the newest applied state at each call. Its errors are those of the
// disk, or mail.Broken for a row that does not decode.
type Reader struct{ R kv.Reader }

// IsIndexed reports whether the folders of the account that was made at a time show its mail. If not,
// Sort is to be proposed.
func (r Reader) IsIndexed(login mail.Login, created mail.Time) (bool, error) {
	if p, err := readProgress(r.R, login); err != nil || p.Phase < phaseDone {
		return false, err
	}
	mb, err := r.Mailbox(login)
	if isCorrupt(err) {
		return false, nil
	}
	return mb.AccountCreated == created, err
}

// Mailbox is empty for an account that was never opened.
func (r Reader) Mailbox(login mail.Login) (mb Mailbox, err error) {
	_, err = readRecord(r.R, accountKey(mailboxPrefix, login), &mb)
	return mb, err
}

// Folder reads one; mail.NotFound: it is not there any more.
func (r Reader) Folder(login mail.Login, id FolderID) (Folder, error) {
	f := Folder{ID: id}
	ok, err := readRecord(r.R, folderKey(login, id), &f)
	if err == nil && !ok {
		err = errorf(mail.NotFound, "the folder no longer exists")
	}
	if err != nil {
		return f, err
	}
	e, err := readEpoch(r.R)
	e.advance(&f)
	return f, err
}

// Folders gives all of an account, the oldest first.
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

// Entry reads one; ok false: it is not there any more.
func (r Reader) Entry(login mail.Login, folderID FolderID, uid UID) (e Entry, ok bool, err error) {
	e.UID = uid
	ok, err = readRecord(r.R, entryKey(login, folderID, uid), &e)
	return e, ok && err == nil, err
}

// Entries gives those of a folder within a span, in order. The loop holds the rows as they were: wait
// for nobody in it. An entry that does not decode is passed over.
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

// NewestFirst gives the entries of a folder below a number (0: all), the last first. Each step looks for its row
// anew, and holds nothing.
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

// FiledCopies gives the copies that an account has put into other folders than Inbox.
func (r Reader) FiledCopies(login mail.Login, err *error) iter.Seq[Copy] {
	return func(yield func(Copy) bool) {
		for k, v := range r.R.Scan(entryKey(login, Waiting+1, 0), kv.PrefixEnd(accountKey(entryPrefix, login)), err) {
			var e Entry
			if decode(k, v, &e) == nil && !yield(Copy{ID: e.ID, To: e.To}) {
				return
			}
		}
	}
}

// Lease is who has an account's mail in his hands, or had; its zero value: nobody.
func (r Reader) Lease(login mail.Login) (l Lease, err error) {
	if _, err = readRecord(r.R, accountKey(leasePrefix, login), &l); isCorrupt(err) {
		return Lease{}, nil // it would have ended in a moment
	}
	return l, err
}
