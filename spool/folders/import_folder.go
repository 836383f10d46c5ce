package folders

import (
	"cmp"
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// An imported folder takes over the UIDVALIDITY of its source, so that mail clients keep their caches. A UID must
// then never name another message than it does on the old server, which may still be receiving mail. Messages that
// do not keep their UID, including all that arrive here, are therefore numbered from uidGap above the source's UIDs.
//
// The first import adds UIDs below those that a client may already have seen, and such a client would never fetch
// them. The folder therefore has an interim UIDVALIDITY until that import is complete.
const (
	uidGap = 100_000

	maxKeptUID = MaxUID - 1<<24 // leaves UIDs for new mail

	// MaxRenumbered is the number of messages that a folder may already hold and still take over a UIDVALIDITY.
	// One command renumbers them all.
	MaxRenumbered = MaxIndexBatch
)

// ImportFolder is the command that prepares a folder for the messages of a source, and creates it if necessary. It
// is proposed again with Complete after the messages.
type ImportFolder struct {
	Login       mail.Login `cbor:"1,keyasint"`
	Source      int        `cbor:"2,keyasint"`
	Name        string     `cbor:"3,keyasint"`
	UIDValidity uint32     `cbor:"4,keyasint,omitempty"` // in the source; 0 if it has no UIDs
	UIDNext     UID        `cbor:"5,keyasint,omitempty"` // in the source
	Subscribe   bool       `cbor:"6,keyasint,omitempty"` // applies to the first import into the folder
	Complete    bool       `cbor:"7,keyasint,omitempty"`
}

// ImportFolderResult is the result of ImportFolder.
type ImportFolderResult struct {
	Folder    FolderID `cbor:"1,keyasint"`
	KeepsUIDs bool     `cbor:"2,keyasint,omitempty"` // the folder takes over the source's UIDVALIDITY
}

// Result implements command.WithResult.
func (ImportFolder) Result() (_ ImportFolderResult) { return }

// Apply finds or creates the folder, and gives it the source's UIDVALIDITY if that is possible.
func (cmd ImportFolder) Apply(tx *spool.Txn) (result ImportFolderResult, err error) {
	cmd.Name = NormalizeName(cmd.Name)
	err = updateIndexed(tx, cmd.Login, func(u *update) error {
		mb, err := Reader{R: tx.Tx}.Mailbox(cmd.Login)
		if err != nil {
			return err
		}
		f, wasDeleted, err := cmd.findOrCreate(u, &mb)
		if err != nil {
			return err
		}
		key := importedFolderKey(cmd.Login, f.ID)
		link, err := importedFolderTable.GetOrZero(tx.Tx, key)
		if err != nil {
			return err
		}
		if link.Source == 0 {
			if link = (importedFolder{Source: cmd.Source, Name: cmd.Name}); cmd.Subscribe {
				_ = mb.subscribe(f.Name) // at the subscription limit, the folder still appears in a full listing
			}
			if wasDeleted { // the deleted folder has used up the source's UIDVALIDITY
				link.FirstOwnUID = 1
			}
		}
		shared, err := cmd.retireSharedValidity(u, &mb)
		if err != nil {
			return err
		}
		if link.Source == cmd.Source && link.FirstOwnUID == 0 && cmd.UIDValidity != 0 {
			if err := cmd.takeOverUIDs(u, &mb, f, &link, shared); err != nil {
				return err
			}
		}
		result = ImportFolderResult{Folder: f.ID, KeepsUIDs: link.matches(f, cmd.Source, cmd.UIDValidity)}
		if result.KeepsUIDs && cmd.UIDNext <= maxKeptUID {
			if link.FirstOwnUID = max(link.FirstOwnUID, cmd.UIDNext+uidGap); cmd.Complete {
				link.Reserved, f.UIDNext = 0, max(f.UIDNext, cmd.UIDNext)
				link.InterimValidity, f.UIDValidity = 0, link.UIDValidity
			}
		}
		u.notify()
		return errors.Join(importedFolderTable.Put(tx.Tx, key, link), tx.Tx.Set(folderKey(cmd.Login, f.ID), kv.Encode(&f.Folder)),
			tx.Tx.Set(accountKey(mailboxPrefix, cmd.Login), kv.Encode(mb)))
	})
	return result, err
}

// findOrCreate returns the folder into which the source's folder was imported before, even if it has been renamed.
// Otherwise it returns the folder with that name, which it creates if necessary. wasDeleted reports that the
// customer has deleted the folder of an earlier import.
func (cmd *ImportFolder) findOrCreate(u *update, mb *Mailbox) (_ *cachedFolder, wasDeleted bool, err error) {
	all, err := Reader{R: u.Tx}.Folders(cmd.Login)
	if err != nil {
		return nil, false, err
	}
	found := findByName(all, cmd.Name)
	for link := range importedFolderTable.Scan(u.Tx, accountRange(importedFolderPrefix, cmd.Login), &err) {
		if link.Source != cmd.Source || link.Name != cmd.Name {
			continue
		}
		if i := slices.IndexFunc(all, func(f Folder) bool { return f.ID == link.ID }); i >= 0 {
			found = &all[i]
		} else {
			wasDeleted = true
		}
	}
	if err == nil && found == nil {
		err = (&Manage{Login: cmd.Login, Name: cmd.Name}).create(u.Txn, mb, all)
		found = &Folder{ID: mb.LastFolderID}
	}
	if err != nil {
		return nil, false, err
	}
	f, err := u.targetFolder(found.ID)
	return f, wasDeleted, err
}

// retireSharedValidity gives a new UIDVALIDITY to the folders of other sources that have, or are about to get, that of
// cmd. Otherwise the UIDs that this source's clients have cached would name another user's messages. Folder names are
// ignored, because an import can place a folder under another name. It reports whether another source has taken over
// the value.
func (cmd *ImportFolder) retireSharedValidity(u *update, mb *Mailbox) (shared bool, err error) {
	if cmd.UIDValidity == 0 {
		return false, nil
	}
	mb.LastUIDValidity = max(mb.LastUIDValidity, cmd.UIDValidity)
	links := slices.Collect(importedFolderTable.Scan(u.Tx, accountRange(importedFolderPrefix, cmd.Login), &err))
	if err != nil {
		return false, err
	}
	for _, link := range links {
		if link.Source == cmd.Source {
			continue
		}
		shared = shared || link.UIDValidity == cmd.UIDValidity
		f, err := u.folder(link.ID)
		if err == nil && (f.UIDValidity == cmd.UIDValidity || link.matches(f, link.Source, cmd.UIDValidity)) {
			f.UIDValidity = mb.newUIDValidity(u.Now)
			err = u.Tx.Set(folderKey(cmd.Login, f.ID), kv.Encode(&f.Folder))
		}
		if err != nil && mail.KindOf(err) != mail.NotFound { // a link outlives its folder
			return false, err
		}
	}
	return shared, nil
}

// takeOverUIDs prepares f for the source's UIDVALIDITY, and renumbers its messages to make the source's UIDs available.
// If it cannot, it ensures that the two values differ, so that clients discard the UIDs of the source.
func (cmd *ImportFolder) takeOverUIDs(u *update, mb *Mailbox, f *cachedFolder, link *importedFolder, shared bool) (err error) {
	unusable := shared || cmd.UIDNext > maxKeptUID || f.UIDNext > maxKeptUID
	if f.UIDValidity == cmd.UIDValidity && (f.UIDNext > 1 || unusable) { // both were created in the same second
		f.UIDValidity, link.FirstOwnUID = mb.newUIDValidity(u.Now), 1
		return nil
	}
	// A merged source must not invalidate the caches of the mailbox's first user.
	if unusable || f.Messages > MaxRenumbered || cmd.Source > 1 && f.Messages > 0 {
		return nil
	}
	var existing []UID
	for e := range (Reader{R: u.Tx}).Entries(cmd.Login, f.ID, UIDRange{1, MaxUID}, &err) {
		existing = append(existing, e.UID)
	}
	f.UIDValidity = mb.newUIDValidity(u.Now)
	link.InterimValidity = f.UIDValidity
	link.UIDValidity, link.Reserved, link.FirstOwnUID = cmd.UIDValidity, cmd.UIDNext, cmd.UIDNext+uidGap
	if f.Messages == 0 {
		f.UIDNext = 1
		return err
	}
	f.UIDNext = max(f.UIDNext, link.FirstOwnUID)
	for batch := range slices.Chunk(existing, MaxEntries) {
		if err == nil {
			move := Transfer{Selection: Selection{Login: cmd.Login, Folder: f.ID, UIDs: batch}, To: f.ID, Move: true}
			err = move.moveEntries(u, &EditResult{})
		}
	}
	return err
}

// matches reports whether f continues the UIDs of a source's folder.
func (link *importedFolder) matches(f *cachedFolder, source int, uidValidity uint32) bool {
	return link.Source == source && uidValidity != 0 && link.UIDValidity == uidValidity &&
		f.UIDValidity == cmp.Or(link.InterimValidity, uidValidity)
}

// SourceUID is the UID of a message in the source of an import. The zero value means that it has none.
type SourceUID struct {
	UIDValidity uint32 `cbor:"1,keyasint,omitempty"`
	UID         UID    `cbor:"2,keyasint,omitempty"`
}

// claimUID makes the next entry of f keep its UID from the source, if that is safe. UIDs must ascend, or clients
// that fetch only higher UIDs would miss the message. The only exception is the first import, so that mail that
// arrives before it is complete does not cost the remaining messages their UIDs.
func (u *update) claimUID(f *cachedFolder, source int, want SourceUID) error {
	key := importedFolderKey(u.login, f.ID)
	link, err := importedFolderTable.GetOrZero(u.Tx, key)
	if err != nil || !link.matches(f, source, want.UIDValidity) || want.UID <= link.LastUID || want.UID >= maxKeptUID ||
		want.UID < f.UIDNext && want.UID >= link.Reserved {
		return err
	}
	f.keepUID, link.LastUID = want.UID, want.UID
	return importedFolderTable.Put(u.Tx, key, link)
}
