package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Salvage makes an account's folders consistent with each other and with its mail, after the records in gaps were
// lost. A message whose entry is lost reappears unread in Inbox or Waiting, and a folder whose name is lost gets a
// placeholder name. created is the creation time of the account. The Tx must write through (kv.Direct).
func Salvage(tx *spool.Txn, login mail.Login, created mail.Time, gaps kv.Gaps) error {
	used := false
	for _, prefix := range []string{mailboxPrefix, folderPrefix, entryPrefix, progressPrefix} {
		keys := accountRange(prefix, login)
		last, _, err := tx.Tx.Last(keys.From, keys.To)
		if err != nil {
			return err
		}
		used = used || last != nil
	}
	if !used {
		return kv.DeleteAll(tx.Tx, accountRange(refPrefix, login))
	}
	e, err := readEpoch(tx.Tx)
	isLost := err == nil && e.Cluster == ""
	if isLost || mail.IsUndecodable(err) {
		if e, err = repairEpoch(tx, errors.New("the UID era was lost")); err == nil {
			err = tx.Tx.Set([]byte(epochKey), kv.Encode(e))
		}
	}
	if err != nil {
		return err
	}
	if err := salvageFolders(tx, login, created, gaps); err != nil {
		return err
	}
	if err := salvageRefs(tx, login); err != nil {
		return err
	}
	if err := recountFolders(tx, login); err != nil {
		return err
	}
	err = tx.Tx.Set(accountKey(progressPrefix, login), kv.Encode(indexProgress{}))
	for done := false; err == nil && !done; {
		done, err = Index{Login: login, Cluster: e.Cluster, Limit: MaxIndexBatch}.Apply(tx, created)
	}
	return err
}

func accountRange(prefix string, login mail.Login) kv.Range {
	return kv.Prefix(string(accountKey(prefix, login)))
}

// salvageFolders recreates the lost records of the mailbox and of its folders.
func salvageFolders(tx *spool.Txn, login mail.Login, created mail.Time, gaps kv.Gaps) error {
	mb, err := Reader{R: tx.Tx}.Mailbox(login)
	isLost := err == nil && mb.LastFolderID == 0
	if isLost || mail.IsUndecodable(err) {
		mb, err = repairMailbox(tx, login, created, errors.New("the list of folders was lost"))
	}
	if err == nil {
		err = repairFolders(tx, login, &mb)
	}
	folders, ferr := Reader{R: tx.Tx}.Folders(login)
	if err = errors.Join(err, ferr); err != nil {
		return err
	}
	exists := func(id FolderID) bool { return slices.ContainsFunc(folders, func(f Folder) bool { return f.ID == id }) }
	recreate := func(id FolderID) error {
		if exists(id) {
			return nil
		}
		f := Folder{ID: id, Name: fallbackName(id, folders), UIDNext: 1}
		folders = append(folders, f)
		_ = mb.subscribe(f.Name) // at the subscription limit, the folder still appears in a full listing
		return mb.putWithNewValidity(tx, login, f)
	}
	if err := errors.Join(recreate(Inbox), recreate(Waiting)); err != nil {
		return err
	}
	err = kv.Each(tx.Tx, accountRange(entryPrefix, login), func(k, _ []byte) error {
		id := FolderID(keySuffix(k) >> 32)
		if !exists(id) && !gaps.Contains(folderKey(login, id)) { // the folder was deleted
			return tx.Tx.Delete(k)
		}
		return recreate(id)
	})
	if err != nil {
		return err
	}
	for _, f := range folders {
		mb.LastFolderID = max(mb.LastFolderID, f.ID)
	}
	return tx.Tx.Set(accountKey(mailboxPrefix, login), kv.Encode(mb))
}

// salvageRefs makes the entries and the index from messages to entries agree.
func salvageRefs(tx *spool.Txn, login mail.Login) error {
	u := &update{Txn: tx, login: login}
	err := kv.Each(tx.Tx, accountRange(refPrefix, login), func(k, v []byte) error {
		var refs []entryRef
		if decode(k, v, &refs) != nil {
			return tx.Tx.Delete(k)
		}
		before := len(refs)
		refs = slices.DeleteFunc(refs, func(ref entryRef) bool {
			_, ok, err := Reader{R: tx.Tx}.Entry(login, ref.Folder, ref.UID)
			return ref.Held == nil && (!ok || err != nil)
		})
		switch len(refs) {
		case before:
			return nil
		case 0:
			return tx.Tx.Delete(k)
		}
		return tx.Tx.Set(k, kv.Encode(refs))
	})
	if err != nil {
		return err
	}
	return kv.Each(tx.Tx, accountRange(entryPrefix, login), func(k, v []byte) error {
		var e Entry
		if decode(k, v, &e) != nil {
			return tx.Tx.Delete(k)
		}
		want := entryRef{To: e.To, Folder: FolderID(keySuffix(k) >> 32), UID: UID(keySuffix(k))}
		it := e.Copy(want.Folder).Item(login)
		refs, err := u.readRefs(it)
		switch {
		case err != nil || slices.Contains(refs, want):
			return err
		case slices.ContainsFunc(refs, func(ref entryRef) bool { return ref.To == e.To }): // the message has been moved
			return tx.Tx.Delete(k)
		}
		return u.putRefs(it, append(refs, want))
	})
}

func recountFolders(tx *spool.Txn, login mail.Login) error {
	folders, err := Reader{R: tx.Tx}.Folders(login)
	for i := 0; err == nil && i < len(folders); i++ {
		f := &folders[i]
		var last UID
		if last, err = f.recount(tx.Tx, login); err == nil {
			f.UIDNext = max(f.UIDNext, last+1)
			err = tx.Tx.Set(folderKey(login, f.ID), kv.Encode(f))
		}
	}
	return err
}
