package folders

import (
	"errors"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// An import copies a mailbox from another server. It proposes StartImport, and then for each folder ImportFolder
// and an ImportMessage or UpdateImported for each message. Every command may be repeated.

// Limits of an import.
const (
	MaxImportSources = 1000
	MaxImportBytes   = 500 << 20 // per message
	MaxUIDLBytes     = 255       // RFC 1939 allows 70, but Dovecot can use file names
	maxSourceBytes   = 4096      // ImportSource.Path and GUID together
)

// StartImport is the command that records the source of an import. It fails with mail.Conflict for a new source if
// the account already has one, unless Merge is set.
type StartImport struct {
	Login  mail.Login   `cbor:"1,keyasint"`
	Number int          `cbor:"2,keyasint,omitempty"` // of a known source; 0 for a new one
	Source ImportSource `cbor:"3,keyasint"`
	Merge  bool         `cbor:"4,keyasint,omitempty"`
	By     string       `cbor:"5,keyasint"` // for the audit log
}

// Result implements command.WithResult.
func (StartImport) Result() (_ int) { return }

// Apply adds or updates the source and returns its number.
func (cmd StartImport) Apply(tx *spool.Txn) (number int, err error) {
	err = updateIndexed(tx, cmd.Login, func(*update) error {
		sources, err := Reader{R: tx.Tx}.ImportSources(cmd.Login)
		switch number = cmd.Number; {
		case err != nil:
			return err
		case cmd.Source.Path == "" || len(cmd.Source.Path)+len(cmd.Source.GUID) > maxSourceBytes:
			return mail.Failf(mail.Invalid, "the path of a source must have 1 to %d bytes", maxSourceBytes)
		case number < 0 || number > len(sources):
			return mail.Failf(mail.Invalid, "account %s has no import source %d", cmd.Login, number)
		case number > 0:
			cmd.Source.SharesUIDLs = cmd.Source.SharesUIDLs || sources[number-1].SharesUIDLs
			sources[number-1] = cmd.Source
		case len(sources) > 0 && !cmd.Merge:
			return mail.Failf(mail.Conflict, "account %s already has mail from %s; request a merge to add another user's mail", cmd.Login, sources[0].Path)
		case len(sources) >= MaxImportSources:
			return mail.Failf(mail.Limit, "an account is limited to %d import sources", MaxImportSources)
		default:
			sources, number = append(sources, cmd.Source), len(sources)+1
		}
		return sourceTable.Put(tx.Tx, accountKey(sourcePrefix, cmd.Login), sources)
	})
	return number, err
}

// ImportMessage is the command that stores a message from another server and records its key. It fails with
// mail.Exists if the key is already recorded.
type ImportMessage struct {
	Append     Append    `cbor:"1,keyasint"`
	Key        ImportKey `cbor:"2,keyasint"`
	Source     int       `cbor:"3,keyasint"`
	FolderName string    `cbor:"4,keyasint"` // as in ImportFolder
	NameCRC    uint32    `cbor:"5,keyasint,omitempty"`
	UID        SourceUID `cbor:"6,keyasint,omitzero"`
	UIDL       string    `cbor:"7,keyasint,omitempty"` // must be unique in the account
}

// IsUIDL reports whether s can be the POP3 UIDL of an imported message (RFC 1939 section 7).
func IsUIDL(s string) bool {
	return s != "" && len(s) <= MaxUIDLBytes && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// isOwnUIDL reports whether s has the form of the UIDLs that package mailbox generates.
func isOwnUIDL(s string) bool { return len(s) == 30 && strings.IndexByte(s, '.') == 13 }

// Apply stores the message and returns its UID.
func (cmd ImportMessage) Apply(tx *spool.Txn, body []byte) (uid UID, err error) {
	a, original := &cmd.Append, ""
	if cmd.UIDL != "" {
		if original = uidlPrefix + cmd.UIDL; !IsUIDL(cmd.UIDL) {
			return 0, mail.Failf(mail.Invalid, "invalid UIDL %.80q; use up to %d printable ASCII characters", cmd.UIDL, MaxUIDLBytes)
		}
	}
	if err := errors.Join(a.FlagSet.validate(), checkName(tx, cmd.FolderName)); err != nil {
		return 0, err
	}
	err = updateIndexed(tx, a.Login, func(u *update) error {
		key := importedKey(a.Login, cmd.Key)
		if old, err := importedTable.Get(tx.Tx, key); err != nil {
			return err
		} else if old != nil {
			return mail.Failf(mail.Exists, "the message has already been imported")
		}
		f, err := u.targetFolder(a.Folder)
		if err == nil {
			err = u.claimUID(f, cmd.Source, cmd.UID)
		}
		if err != nil {
			return err
		}
		record := Imported{Source: cmd.Source, Folder: cmd.FolderName, NameCRC: cmd.NameCRC, FlagSet: a.FlagSet, UIDL: cmd.UIDL}
		// An export saves a UIDL in Junk only for the messages that POP3 lists. Other servers' UIDLs mean nothing there.
		autoFiled := tx.Since(JunkVersion) && isOwnUIDL(cmd.UIDL) && cmd.FolderName == string(Junk) && f.ID != Inbox
		if uid, record.ID, err = a.store(u, body, original, autoFiled); err != nil {
			return err
		}
		return importedTable.Put(tx.Tx, key, record)
	})
	return uid, err
}

// UpdateImported is the command that repeats what has happened to an imported message in its source: changes of its
// flags, and a move to another folder. Flags that have not changed in the source stay as the customer has set them
// here. A message that has been deleted here stays deleted.
type UpdateImported struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Key        ImportKey  `cbor:"2,keyasint"`
	Folder     FolderID   `cbor:"3,keyasint"`
	FolderName string     `cbor:"4,keyasint"` // as in ImportFolder
	UID        SourceUID  `cbor:"5,keyasint,omitzero"`
	FlagSet    FlagSet    `cbor:"6,keyasint,omitzero"`
}

// NoResult implements command.WithoutResult.
func (UpdateImported) NoResult() {}

// Apply updates the message and its import record.
func (cmd UpdateImported) Apply(tx *spool.Txn) error {
	if err := errors.Join(cmd.FlagSet.validate(), checkName(tx, cmd.FolderName)); err != nil {
		return err
	}
	return updateIndexed(tx, cmd.Login, func(u *update) error {
		key := importedKey(cmd.Login, cmd.Key)
		record, err := importedTable.Get(tx.Tx, key)
		if err != nil {
			return err
		}
		if record == nil {
			return mail.Failf(mail.NotFound, "the message has not been imported")
		}
		refs, err := u.readRefs(spool.Item{Queue: spool.MailboxQueue(cmd.Login), ID: record.ID})
		if i := slices.IndexFunc(refs, func(ref entryRef) bool { return ref.Held == nil && IsPlaceholder(ref.To) }); err == nil && i >= 0 {
			err = cmd.updateEntry(u, record, refs[i])
		}
		if err != nil {
			return err
		}
		record.Folder, record.FlagSet = cmd.FolderName, cmd.FlagSet
		return importedTable.Put(tx.Tx, key, *record)
	})
}

// updateEntry applies the differences between the record and the command to the entry that ref points to.
func (cmd *UpdateImported) updateEntry(u *update, record *Imported, ref entryRef) error {
	entry := Selection{Login: cmd.Login, Folder: ref.Folder, UIDs: []UID{ref.UID}}
	err := entry.each(u, 1, func(f *cachedFolder, e *Entry) error {
		added, removed := cmd.FlagSet.With(FlagsClear, record.FlagSet), record.FlagSet.With(FlagsClear, cmd.FlagSet)
		f.adjustCounts(e, -1)
		e.FlagSet = e.FlagSet.With(FlagsClear, removed).With(FlagsAdd, added)
		e.FlagSet.Keywords = e.FlagSet.Keywords[:min(len(e.FlagSet.Keywords), MaxKeywords)]
		return u.putEntry(f, e)
	})
	if err != nil || record.Folder == cmd.FolderName || ref.Folder == cmd.Folder {
		return err
	}
	to, err := u.targetFolder(cmd.Folder)
	if err == nil {
		err = u.claimUID(to, record.Source, cmd.UID)
	}
	if err != nil {
		return err
	}
	return (&Transfer{Selection: entry, To: to.ID, Move: true}).moveEntries(u, &EditResult{})
}
