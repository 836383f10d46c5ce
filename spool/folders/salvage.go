package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Salvage makes an account's folders consistent with each other and with its mail, after the records
// in gaps were lost. A message whose entry is lost reappears unread in its first folder, and a
// folder whose name is lost gets a placeholder name. made is when the account was created. The Tx must
// write through (kv.Direct).
func Salvage(m *spool.Moves, login mail.Login, made mail.Time, gaps kv.Gaps) error {
	used := false
	for _, prefix := range []string{boxPrefix, folderPrefix, entryPrefix, progressPrefix} {
		keys := ofAccount(prefix, login)
		last, _, err := m.Tx.Last(keys.From, keys.To)
		if err != nil {
			return err
		}
		used = used || last != nil
	}
	if !used {
		return kv.DeleteAll(m.Tx, ofAccount(placePrefix, login))
	}
	e, err := readEra(m.Tx)
	if undecodable(err) || err == nil && e.Cluster == "" {
		if e, err = mendEra(m, errors.New("the UID era was lost")); err == nil {
			err = m.Tx.Set([]byte(eraKey), kv.Encode(e))
		}
	}
	if err == nil {
		err = salvageFolders(m, login, made, gaps)
	}
	if err == nil {
		err = errors.Join(salvagePlaces(m, login), recountFolders(m, login), m.Tx.Set(key(progressPrefix, login), kv.Encode(progress{})))
	}
	for done := false; err == nil && !done; {
		done, err = Sort{Login: login, Cluster: e.Cluster, Most: MaxSorted}.Apply(m, made)
	}
	return err
}

func ofAccount(prefix string, login mail.Login) kv.Range {
	return kv.Prefix(string(key(prefix, login)))
}

// salvageFolders recreates the lost records of the mailbox and of its folders.
func salvageFolders(m *spool.Moves, login mail.Login, made mail.Time, gaps kv.Gaps) error {
	b, err := Reader{R: m.Tx}.Box(login)
	if undecodable(err) || err == nil && b.Last == 0 {
		b, err = mendBox(m, login, made, errors.New("the list of folders was lost"))
	}
	if err == nil {
		err = mendFolders(m, login, &b)
	}
	all, ferr := Reader{R: m.Tx}.Folders(login)
	if err = errors.Join(err, ferr); err != nil {
		return err
	}
	exists := func(id FolderID) bool { return slices.ContainsFunc(all, func(f Folder) bool { return f.ID == id }) }
	recreate := func(id FolderID) error {
		if exists(id) {
			return nil
		}
		f := Folder{ID: id, Name: standIn(id, all), Next: 1}
		all = append(all, f)
		_ = b.subscribe(f.Name) // beyond the limit it is still in the list of all folders
		return b.begin(m, login, f)
	}
	err = errors.Join(recreate(Inbox), recreate(Waiting), kv.Each(m.Tx, ofAccount(entryPrefix, login), func(k, _ []byte) error {
		id := FolderID(tail(k) >> 32)
		if !exists(id) && !gaps.Contains(folderKey(login, id)) { // the folder was deleted
			return m.Tx.Delete(k)
		}
		return recreate(id)
	}))
	for _, f := range all {
		b.Last = max(b.Last, f.ID)
	}
	return errors.Join(err, m.Tx.Set(key(boxPrefix, login), kv.Encode(b)))
}

// salvagePlaces makes the entries and the index from messages to entries agree.
func salvagePlaces(m *spool.Moves, login mail.Login) error {
	c := &change{Moves: m, login: login}
	err := kv.Each(m.Tx, ofAccount(placePrefix, login), func(k, v []byte) error {
		var all []place
		if decode(k, v, &all) != nil {
			return m.Tx.Delete(k)
		}
		before := len(all)
		all = slices.DeleteFunc(all, func(p place) bool {
			_, ok, err := Reader{R: m.Tx}.Entry(login, p.Folder, p.UID)
			return p.Held == nil && (!ok || err != nil)
		})
		switch len(all) {
		case before:
			return nil
		case 0:
			return m.Tx.Delete(k)
		}
		return m.Tx.Set(k, kv.Encode(all))
	})
	return errors.Join(err, kv.Each(m.Tx, ofAccount(entryPrefix, login), func(k, v []byte) error {
		var e Entry
		if decode(k, v, &e) != nil {
			return m.Tx.Delete(k)
		}
		at := place{To: e.To, Folder: FolderID(tail(k) >> 32), UID: UID(tail(k))}
		it := e.Copy(at.Folder).Item(login)
		all, err := c.places(it)
		switch {
		case err != nil || slices.Contains(all, at):
			return err
		case slices.ContainsFunc(all, func(p place) bool { return p.To == e.To }): // the message has been moved
			return m.Tx.Delete(k)
		}
		return c.putPlaces(it, append(all, at))
	}))
}

func recountFolders(m *spool.Moves, login mail.Login) error {
	all, err := Reader{R: m.Tx}.Folders(login)
	for i := 0; err == nil && i < len(all); i++ {
		f := &all[i]
		var last UID
		if last, err = f.recount(m.Tx, login); err == nil {
			f.Next = max(f.Next, last+1)
			err = m.Tx.Set(folderKey(login, f.ID), kv.Encode(f))
		}
	}
	return err
}
