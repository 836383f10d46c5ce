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

// Sorted reports whether the folders of the account that was made at a time show its mail. If not,
// Sort is to be proposed.
func (r Reader) Sorted(login mail.Login, made mail.Time) (bool, error) {
	if p, err := readProgress(r.R, login); err != nil || p.Step < sorted {
		return false, err
	}
	b, err := r.Box(login)
	if undecodable(err) {
		return false, nil
	}
	return b.Of == made, err
}

// Box is empty for an account that was never opened.
func (r Reader) Box(login mail.Login) (b Box, err error) {
	_, err = read(r.R, key(boxPrefix, login), &b)
	return b, err
}

// Folder reads one; mail.NotFound: it is not there any more.
func (r Reader) Folder(login mail.Login, id FolderID) (Folder, error) {
	f := Folder{ID: id}
	ok, err := read(r.R, folderKey(login, id), &f)
	if err == nil && !ok {
		err = fail(mail.NotFound, "the folder no longer exists")
	}
	if err != nil {
		return f, err
	}
	e, err := readEra(r.R)
	e.advance(&f)
	return f, err
}

// Folders gives all of an account, the oldest first.
func (r Reader) Folders(login mail.Login) (all []Folder, err error) {
	e, err := readEra(r.R)
	if err != nil {
		return nil, err
	}
	prefix := key(folderPrefix, login)
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		f := Folder{ID: FolderID(tail(k))}
		if derr := decode(k, v, &f); derr != nil {
			return nil, derr
		}
		e.advance(&f)
		all = append(all, f)
	}
	return all, err
}

// Entry reads one; ok false: it is not there any more.
func (r Reader) Entry(login mail.Login, in FolderID, uid UID) (e Entry, ok bool, err error) {
	e.UID = uid
	ok, err = read(r.R, entryKey(login, in, uid), &e)
	return e, ok && err == nil, err
}

// Entries gives those of a folder within a span, in order. The loop holds the rows as they were: wait
// for nobody in it. An entry that does not decode is passed over.
func (r Reader) Entries(login mail.Login, in FolderID, s Span, err *error) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		if s.From > s.To {
			return
		}
		for k, v := range r.R.Scan(entryKey(login, in, s.From), append(entryKey(login, in, s.To), 0), err) {
			e := Entry{UID: UID(tail(k))}
			if decode(k, v, &e) == nil && !yield(e) {
				return
			}
		}
	}
}

// Newest gives the entries of a folder below a number (0: all), the last first. Each step looks for its row
// anew, and holds nothing.
func (r Reader) Newest(login mail.Login, in FolderID, below UID, err *error) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for upper := cmp.Or(below, LastUID); upper > 0; {
			k, v, lerr := r.R.Last(entryKey(login, in, 0), entryKey(login, in, upper))
			if lerr != nil || k == nil {
				*err = cmp.Or(*err, lerr)
				return
			}
			upper = UID(tail(k))
			e := Entry{UID: upper}
			if decode(k, v, &e) == nil && !yield(e) {
				return
			}
		}
	}
}

// Filed gives the copies that an account has put into other folders than Inbox.
func (r Reader) Filed(login mail.Login, err *error) iter.Seq[Copy] {
	return func(yield func(Copy) bool) {
		for k, v := range r.R.Scan(entryKey(login, Waiting+1, 0), kv.PrefixEnd(key(entryPrefix, login)), err) {
			var e Entry
			if decode(k, v, &e) == nil && !yield(Copy{ID: e.ID, To: e.To}) {
				return
			}
		}
	}
}

// Loan is who has an account's mail in his hands, or had; its zero value: nobody.
func (r Reader) Loan(login mail.Login) (l Loan, err error) {
	if _, err = read(r.R, key(loanPrefix, login), &l); undecodable(err) {
		return Loan{}, nil // it would have ended in a moment
	}
	return l, err
}
