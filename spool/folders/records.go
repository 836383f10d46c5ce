// Package folders knows in which folder a customer has each of his messages, with which number and
// flags, and who has his mail in his hands.
//
// It is pure, as package spool is. The mail itself stays there, in the account's mailbox and in its
// queue. An entry of a folder points to one recipient of one message; the spool tells of each change
// (Changed), so entries come and go with the mail, whoever moves it. That begins when an account is
// first opened (Sort): who never looks into folders has no rows here.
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

// The rows of this package. Numbers are big-endian, so that keys sort as they do.
//
//	Cb/<login>\0               Box
//	Cf/<login>\0<folder>       Folder
//	Ce/<login>\0<folder><uid>  Entry
//	Cp/<login>\0<queue><id>    []place: the entries of a message. queue is a byte, see refKey
//	Cs/<login>\0               progress: the entries follow the spool, or are about to
//	Cl/<login>\0               Loan
//	C/                         era
//
// Commands that older builds know write here only for accounts with a row below Cs/, and read
// only Cl/. There is none of either while such a build is a member (Suspend).
const (
	mailboxPrefix  = "Cb/"
	folderPrefix   = "Cf/"
	entryPrefix    = "Ce/"
	refPrefix      = "Cp/"
	progressPrefix = "Cs/"
	leasePrefix    = "Cl/"
	epochKey       = "C/"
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

// keySuffix is the number at the end of a key of an entry or of places.
func keySuffix(k []byte) uint64 { return binary.BigEndian.Uint64(k[len(k)-8:]) }

// readRecord decodes a row into v, and reports whether there is one.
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

// isCorrupt reports an error about a row that is there and says nothing.
func isCorrupt(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

// deletePrefix deletes rows of a prefix, at most so many unless that is 0.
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

// DeleteAccount drops the rows of an account that is removed, and has no mail. Folders that do not follow
// the spool stay, as they do on a member of an older build; the next account of that name does not
// get them (Sort).
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	tracked, err := tx.Get(accountKey(progressPrefix, login))
	if err == nil && tracked != nil {
		err = deleteFolders(tx, login)
	}
	return errors.Join(err, tx.Delete(accountKey(leasePrefix, login)))
}

func deleteFolders(tx kv.Tx, login mail.Login) error {
	for _, prefix := range []string{mailboxPrefix, folderPrefix, entryPrefix, refPrefix, progressPrefix} {
		if _, err := deletePrefix(tx, accountKey(prefix, login), 0); err != nil {
			return err
		}
	}
	return nil
}

func errorf(kind mail.Kind, format string, args ...any) error {
	return mail.Fail(kind, fmt.Sprintf(format, args...))
}
