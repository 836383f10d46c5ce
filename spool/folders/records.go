// Package folders stores each account's mail folders, the UIDs and flags of their messages, and POP3 leases. Its
// main types are [Folder], [Entry] and [Lease], which are read through [Reader] and changed by commands such as
// [Manage], [StoreFlags] and [Transfer].
//
// Like spool, it is a deterministic state package. The messages themselves stay in the spool, in the account's
// mailbox and queue. An entry points to one recipient of one message. The spool reports every change to
// [OnMessageChange], so entries are added and removed with the mail, whichever command moves it. Tracking starts
// when an account's folders are first opened ([Index]), so an account that never uses folders has no folder
// records.
package folders

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The keys and values of this package's records. Numbers are big-endian, so that keys sort numerically.
//
//	Cb/<login>\0               Mailbox
//	Cf/<login>\0<folder>       Folder
//	Ce/<login>\0<folder><uid>  Entry
//	Cp/<login>\0<queue><id>    []entryRef: the entries of a message. queue is one byte; see refKey
//	Cs/<login>\0               indexProgress: present if the folders track the spool
//	Cl/<login>\0               Lease
//	Cm/<login>\0               []ImportSource
//	Cr/<login>\0<folder>       importedFolder
//	Ci/<login>\0<sha256><copy> Imported
//	C/                         uidEpoch
//
// Commands that also exist at older protocol versions write these records only for accounts that have a Cs/ record,
// and otherwise depend only on Cl/. Neither kind exists while a node at such a version is a member (see Downgrade).
// The same holds for the import records Cm/, Cr/ and Ci/, which need protocol version 17.
const (
	mailboxPrefix  = "Cb/"
	folderPrefix   = "Cf/"
	entryPrefix    = "Ce/"
	refPrefix      = "Cp/"
	progressPrefix = "Cs/"
	leasePrefix    = "Cl/"
	epochKey       = "C/"

	sourcePrefix         = "Cm/"
	importedFolderPrefix = "Cr/"
	importedPrefix       = "Ci/"
)

func accountKey(prefix string, login mail.Login) []byte {
	k := make([]byte, 0, len(prefix)+len(login)+10)
	return append(append(append(k, prefix...), login...), 0)
}

func folderKey(login mail.Login, f FolderID) []byte {
	return binary.BigEndian.AppendUint32(accountKey(folderPrefix, login), uint32(f))
}

func entryKey(login mail.Login, f FolderID, uid UID) []byte {
	return binary.BigEndian.AppendUint64(accountKey(entryPrefix, login), uint64(f)<<32|uint64(uid))
}

func refKey(it spool.Item) []byte {
	queue := byte('m')
	if it.Queue.IsAccount() {
		queue = 'q'
	}
	return binary.BigEndian.AppendUint64(append(accountKey(refPrefix, it.Queue.Login()), queue), uint64(it.ID))
}

// keySuffix returns the last eight bytes of a key as a number: the folder and UID of an entry key, or the message
// ID of a reference key.
func keySuffix(k []byte) uint64 { return binary.BigEndian.Uint64(k[len(k)-8:]) }

// readRecord decodes the record with key k into v, and reports whether it exists.
func readRecord(r kv.Reader, k []byte, v any) (bool, error) {
	value, err := r.Get(k)
	if err != nil || value == nil {
		return false, err
	}
	return true, decode(k, value, v)
}

func decode(k, value []byte, v any) error {
	if err := kv.Decode(value, v); err != nil {
		return &mail.Error{Op: "mailbox", Kind: mail.Broken, Err: fmt.Errorf("record %q is damaged: %w", k, err)}
	}
	return nil
}

// isCorrupt reports whether err means that a record was read but cannot be decoded, as opposed to disk corruption.
func isCorrupt(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

// deletePrefix deletes at most limit records under prefix, or all of them if limit is 0.
func deletePrefix(tx kv.Tx, prefix []byte, limit int) (n int, err error) {
	var keys [][]byte
	for k := range tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if keys = append(keys, bytes.Clone(k)); len(keys) == limit {
			break
		}
	}
	for _, k := range keys {
		err = errors.Join(err, tx.Delete(k))
	}
	return len(keys), err
}

// DeleteAccount deletes the folders and lease of an empty account that is being removed. Folders that do not track
// the spool are kept, as they would be on a node at an older protocol version. Index ensures that a later account
// with the same login does not inherit them.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	tracked, err := tx.Get(accountKey(progressPrefix, login))
	if err == nil && tracked != nil {
		err = deleteFolders(tx, login)
	}
	return errors.Join(err, tx.Delete(accountKey(leasePrefix, login)))
}

func deleteFolders(tx kv.Tx, login mail.Login) error {
	for _, prefix := range []string{mailboxPrefix, folderPrefix, entryPrefix, refPrefix, progressPrefix, sourcePrefix, importedFolderPrefix, importedPrefix} {
		if _, err := deletePrefix(tx, accountKey(prefix, login), 0); err != nil {
			return err
		}
	}
	return nil
}

func errorf(kind mail.Kind, format string, args ...any) error {
	return mail.Fail(kind, fmt.Sprintf(format, args...))
}
