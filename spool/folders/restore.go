package folders

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// MaxRestoredFolders is the most folders in one call of RestoreFolders.
const MaxRestoredFolders = 100

// RestoredFolder is a folder from a backup.
type RestoredFolder struct {
	Name       string     `cbor:"1,keyasint"`
	SpecialUse SpecialUse `cbor:"2,keyasint,omitempty"`
	Subscribed bool       `cbor:"3,keyasint,omitempty"`
}

// RestoreFolders creates those folders that do not exist, as far as MaxFolders allows, and returns their number.
// accountCreated is the creation time of the account.
func RestoreFolders(tx *spool.Txn, login mail.Login, accountCreated mail.Time, restored []RestoredFolder) (created int, err error) {
	if len(restored) > MaxRestoredFolders {
		return 0, mail.Failf(mail.Invalid, "%d folders in one command; at most %d", len(restored), MaxRestoredFolders)
	}
	u, r := &update{Txn: tx, login: login}, Reader{R: tx.Tx}
	if err := u.ensureTracked(accountCreated); err != nil {
		return 0, err
	}
	mb, err := r.Mailbox(login)
	if err != nil {
		return 0, err
	}
	all, err := r.Folders(login)
	if err != nil {
		return 0, err
	}
	for _, f := range restored {
		if findByName(all, f.Name) != nil || len(all) >= MaxFolders {
			continue
		}
		if slices.ContainsFunc(all, func(other Folder) bool { return other.SpecialUse == f.SpecialUse }) {
			f.SpecialUse = ""
		}
		if err := (&Manage{Login: login, Name: f.Name, SpecialUse: f.SpecialUse}).create(tx, &mb, all); err != nil {
			return 0, err
		}
		if f.Subscribed {
			_ = mb.subscribe(f.Name) // at the subscription limit, the folder still appears in a full listing
		}
		all, created = append(all, Folder{Name: f.Name, SpecialUse: f.SpecialUse}), created+1
	}
	u.notify()
	return created, tx.Tx.Set(accountKey(mailboxPrefix, login), kv.Encode(mb))
}

// Location is the folder and entry of one recipient's copy. The UID is 0 while the message is on hold.
type Location struct {
	Folder FolderID
	Entry  Entry
}

// Locations returns the locations of a message's copies. It omits copies whose records are missing or damaged.
func (r Reader) Locations(it spool.Item) ([]Location, error) {
	var refs []entryRef
	if _, err := readRecord(r.R, refKey(it), &refs); err != nil {
		return nil, ignoreUnusable(err)
	}
	var out []Location
	for _, ref := range refs {
		if ref.Held != nil {
			out = append(out, Location{ref.Folder, *ref.Held})
			continue
		}
		e, ok, err := r.Entry(it.Queue.Login(), ref.Folder, ref.UID)
		if ignoreUnusable(err) != nil {
			return nil, err
		}
		if ok {
			out = append(out, Location{ref.Folder, e})
		}
	}
	return out, nil
}

// The following functions convert the records of an account that moves between clusters. They take and return
// encoded values, and fail with mail.Broken if a value is undecodable.

// ExportFolder returns a folder record that does not depend on this cluster's UID skips.
func (r Reader) ExportFolder(value []byte) ([]byte, error) {
	e, err := readEpoch(r.R)
	if err != nil {
		return nil, err
	}
	return rewrite(folderPrefix, value, func(f *Folder) { e.advance(f); f.UIDOffset = 0 })
}

// ImportFolder reverses ExportFolder in another cluster.
func (r Reader) ImportFolder(value []byte) ([]byte, error) {
	e, err := readEpoch(r.R)
	if err != nil {
		return nil, err
	}
	return rewrite(folderPrefix, value, func(f *Folder) { f.UIDOffset = e.UIDOffset })
}

// MapRefIDs replaces the message IDs in the value of a message's entry references.
func MapRefIDs(value []byte, newID func(mail.ID) mail.ID) ([]byte, error) {
	return rewrite(refPrefix, value, func(refs *[]entryRef) {
		for _, ref := range *refs {
			if ref.Held != nil {
				ref.Held.ID = newID(ref.Held.ID)
			}
		}
	})
}

// MapProgressID replaces the message ID in an account's indexing progress.
func MapProgressID(value []byte, newID func(mail.ID) mail.ID) ([]byte, error) {
	return rewrite(progressPrefix, value, func(p *indexProgress) { p.After = newID(p.After) })
}

func rewrite[T any](prefix string, value []byte, change func(*T)) ([]byte, error) {
	var record T
	if err := decode([]byte(prefix), value, &record); err != nil {
		return nil, err
	}
	change(&record)
	return kv.Encode(record), nil
}
