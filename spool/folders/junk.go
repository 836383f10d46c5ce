package folders

import (
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// JunkVersion is the protocol version from which tagged spam is filed in Junk.
const JunkVersion = 23

// arrivesInJunk reports whether the copies of a new message belong in Junk instead of Inbox.
func arrivesInJunk(tx *spool.Txn, msg *spool.Message) bool {
	return msg.Queue.IsMailbox() && tx.Since(JunkVersion) && msg.IsJunk()
}

// addNewEntry adds the entry of a copy that the customer has not filed. An AutoFiled entry goes to Junk, or to Inbox
// if Junk cannot be created or has run out of UIDs.
func (u *update) addNewEntry(it spool.Item, e Entry) (entryRef, error) {
	if e.AutoFiled {
		id, err := u.junkFolder()
		if err == nil {
			var ref entryRef
			if ref, err = u.addEntry(id, e); err == nil {
				return ref, nil
			}
		}
		if ignoreUnusable(err) != nil {
			return entryRef{}, err
		}
		e.AutoFiled = false
	}
	return u.addEntry(defaultFolder(it), e)
}

// trashNames are the lowercase names of the folders that mail clients create for deleted mail if they ignore
// special-use attributes.
const trashNames = "trash|bin|deleted|deleted items|deleted messages|prullenbak|prullenmand|verwijderde items|papierkorb|gelöschte elemente|corbeille"

// IsInTrash reports whether f is or is below a folder for deleted mail, given all of the account's folders.
func (f *Folder) IsInTrash(all []Folder) bool {
	const sep = string(Separator)
	names := strings.Split(trashNames, "|")
	return slices.ContainsFunc(strings.Split(strings.ToLower(f.Name), sep), func(part string) bool { return slices.Contains(names, part) }) ||
		slices.ContainsFunc(all, func(t Folder) bool { return t.SpecialUse == Trash && strings.HasPrefix(f.Name+sep, t.Name+sep) })
}

// ResolveJunk decides which of an account's folders have the special use Junk, for filing, training and all clients.
// It returns the oldest of them, in which spam is filed, or nil.
//
// The folder named Junk takes that use from all older folders, unless it has another use. A folder in the trash loses
// it, because mail clients delete a folder by moving it there. ResolveJunk changes all in place; the result must not be
// stored.
func ResolveJunk(all []Folder) (oldest *Folder) {
	if f := findByName(all, string(Junk)); f != nil && (f.SpecialUse == "" || f.SpecialUse == Junk) {
		oldest, f.SpecialUse = f, Junk
	}
	for i := range all {
		switch f := &all[i]; {
		case f.SpecialUse != Junk:
		case oldest != nil && f.ID < oldest.ID || f.IsInTrash(all):
			f.SpecialUse = ""
		case oldest == nil:
			oldest = f
		}
	}
	return oldest
}

// junkFolder returns the folder in which spam is filed; see ResolveJunk. It creates one if necessary. It also
// subscribes to the folder, because many mail clients show no others.
func (u *update) junkFolder() (FolderID, error) {
	if u.junk != 0 {
		return u.junk, nil
	}
	folders, err := Reader{R: u.Tx}.Folders(u.login)
	if err != nil {
		return 0, err
	}
	if f := ResolveJunk(folders); f != nil {
		u.junk = f.ID
		return u.junk, ignoreUnusable(u.ensureSubscribed(f.Name))
	}
	if f := findByName(folders, string(Junk)); f != nil { // clients empty Trash, for example
		return 0, mail.Failf(mail.Invalid, "folder %q has the special use %s", f.Name, f.SpecialUse)
	}
	u.junk, err = u.findOrCreateFolder(folders, string(Junk))
	return u.junk, err
}

// ensureSubscribed subscribes to a folder. It writes nothing if the subscription exists.
func (u *update) ensureSubscribed(name string) error {
	mb, err := Reader{R: u.Tx}.Mailbox(u.login)
	if err != nil || slices.Contains(mb.Subscribed, name) {
		return err
	}
	if err := mb.subscribe(name); err != nil {
		return err
	}
	return u.Tx.Set(accountKey(mailboxPrefix, u.login), kv.Encode(mb))
}

// isFiledByCustomer reports whether the customer has put the copy that ref points to in a folder other than Inbox.
func (u *update) isFiledByCustomer(ref entryRef) (bool, error) {
	if ref.Folder <= Waiting {
		return false, nil
	}
	if ref.Held != nil {
		return !ref.Held.AutoFiled, nil
	}
	e, _, err := Reader{R: u.Tx}.Entry(u.login, ref.Folder, ref.UID)
	return !e.AutoFiled, ignoreUnusable(err)
}
