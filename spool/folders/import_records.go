package folders

import (
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file has the records that make an import repeatable. A damaged one is treated as absent, which can cause a
// duplicate at the next import, never a loss.

// ImportSource describes a Maildir or a set of mbox files from which an account's mail was imported. Sources are
// numbered from 1, in the order of their first import.
type ImportSource struct {
	Path        string `cbor:"1,keyasint"`
	GUID        string `cbor:"2,keyasint,omitempty"` // Dovecot's GUID of the inbox
	UIDValidity uint32 `cbor:"3,keyasint,omitempty"` // of the inbox

	// SharesUIDLs means that the source may use the POP3 UIDLs of another source for other messages. It is never reset.
	SharesUIDLs bool `cbor:"4,keyasint,omitempty"`
}

// ImportKey identifies an imported message within an account by its content.
type ImportKey struct {
	SHA256 [32]byte `cbor:"1,keyasint"`
	Copy   uint32   `cbor:"2,keyasint,omitempty"` // distinguishes messages with the same content
}

// Imported records an imported message as it last was in its source. The record outlives the message, so that a
// later import does not restore mail that the customer has deleted.
type Imported struct {
	Key ImportKey `cbor:"-"`

	Source  int     `cbor:"1,keyasint"`
	Folder  string  `cbor:"2,keyasint"`           // the name given to ImportFolder
	NameCRC uint32  `cbor:"3,keyasint,omitempty"` // checksum of its name in the source, to recognize a copied source
	FlagSet FlagSet `cbor:"4,keyasint,omitzero"`
	UIDL    string  `cbor:"5,keyasint,omitempty"`
	ID      mail.ID `cbor:"6,keyasint"` // the message in the account's mailbox
}

// importedFolder links a folder to the first source that was imported into it. It outlives the folder.
type importedFolder struct {
	ID FolderID `cbor:"-"`

	Source int    `cbor:"1,keyasint"`
	Name   string `cbor:"2,keyasint"` // the name given to ImportFolder; the customer may have renamed the folder

	// The other fields describe the UIDs taken over from the source. While FirstOwnUID is 0, a later import may
	// still take them over.
	UIDValidity uint32 `cbor:"3,keyasint,omitempty"`
	LastUID     UID    `cbor:"4,keyasint,omitempty"` // the highest UID that an imported message has kept
	Reserved    UID    `cbor:"5,keyasint,omitempty"` // lower UIDs are reserved for the first import, until it is complete
	FirstOwnUID UID    `cbor:"6,keyasint,omitempty"` // the lowest UID for a message that does not keep its UID

	InterimValidity uint32 `cbor:"7,keyasint,omitempty"` // the folder's UIDVALIDITY until the first import is complete
}

var (
	sourceTable         = kv.Table[[]ImportSource]{Prefix: sourcePrefix}
	importedFolderTable = kv.Table[importedFolder]{Prefix: importedFolderPrefix, FromKey: func(f *importedFolder, k []byte) {
		f.ID = FolderID(binary.BigEndian.Uint32(k[len(k)-4:]))
	}}
	importedTable = kv.Table[Imported]{Prefix: importedPrefix, FromKey: func(m *Imported, k []byte) {
		copy(m.Key.SHA256[:], k[max(0, len(k)-len(m.Key.SHA256)-4):])
		m.Key.Copy = binary.BigEndian.Uint32(k[len(k)-4:])
	}}
)

func importedFolderKey(login mail.Login, f FolderID) []byte {
	return binary.BigEndian.AppendUint32(accountKey(importedFolderPrefix, login), uint32(f))
}

func importedKey(login mail.Login, key ImportKey) []byte {
	return binary.BigEndian.AppendUint32(append(accountKey(importedPrefix, login), key.SHA256[:]...), key.Copy)
}

// ImportSources returns the sources of an account's imports. Source n has index n-1.
func (r Reader) ImportSources(login mail.Login) ([]ImportSource, error) {
	return sourceTable.GetOrZero(r.R, accountKey(sourcePrefix, login))
}

// KeepsImportedUIDLs reports whether POP3 lists an account's imported messages under their old UIDLs. It does not once
// two sources share UIDLs, because a client would take another user's message for one that it has fetched, and delete it.
func (r Reader) KeepsImportedUIDLs(login mail.Login) (bool, error) {
	sources, err := r.ImportSources(login)
	return !slices.ContainsFunc(sources, func(s ImportSource) bool { return s.SharesUIDLs }), err
}

// Imported yields the records of an account's imported messages in key order. It starts behind after, unless that
// is nil. The loop body must not block.
func (r Reader) Imported(login mail.Login, after *Imported, err *error) iter.Seq[Imported] {
	keys := accountRange(importedPrefix, login)
	if after != nil {
		keys.From = append(importedKey(login, after.Key), 0)
	}
	return importedTable.Scan(r.R, keys, err)
}

// uidlPrefix marks the POP3 UIDL of an imported message. The UIDL is stored as the original recipient (ORCPT) of
// the placeholder recipient. It therefore follows the message through the trash, and an IMAP copy does not inherit
// it.
const uidlPrefix = "uidl;"

// ImportedUIDL returns the UIDL that a recipient's copy of msg had on another server, or "" if there is none.
func ImportedUIDL(msg *spool.Message, to mail.Address) string {
	if !IsPlaceholder(to) {
		return ""
	}
	for i := range msg.To {
		if uidl, ok := strings.CutPrefix(msg.To[i].Original, uidlPrefix); ok && msg.To[i].Address == to {
			return uidl
		}
	}
	return ""
}
