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
	"encoding/binary"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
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
		if err := kv.DeletePrefix(tx, accountKey(prefix, login)); err != nil {
			return err
		}
	}
	return nil
}
