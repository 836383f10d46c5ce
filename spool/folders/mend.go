package folders

import (
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A row that does not decode must keep no mail from its customer for good (C15). It is set aside, as
// in package spool, and made anew of what is there. Mail does not wait for that: where its entry cannot
// be written the account counts as not sorted, and the next Sort mends and catches up.
//
//	Cp/  made of the entries, by whoever needs it
//	Ce/  by Sort: its message gets a new one, without marks
//	Cf/  by Sort: made of the entries, with another validity and perhaps another name
//	Cb/  by Sort: made of the folders, all subscribed
//	Cs/  Sort begins anew
//	Cl/  is no loan
//	C/   by Restored: made of the folders, with a leap

// report tells the operator of a row that is damaged.
func report(m *spool.Moves, login mail.Login, why error) {
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectDamaged, Queue: spool.MailboxQueue(login), Login: login, Text: why.Error()})
}

func setAside(m *spool.Moves, login mail.Login, k []byte, why error) error {
	report(m, login, why)
	return kv.SetAside(m.Tx, k, int64(m.Now))
}

// mendPlaces looks for the entries of a message in all folders.
func (c *change) mendPlaces(it spool.Item, why error) (all []place, err error) {
	prefix := key(entryPrefix, c.login)
	for k, v := range c.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		var e Entry
		if in := FolderID(tail(k) >> 32); decode(k, v, &e) == nil && e.Copy(in).Item(c.login) == it {
			all = append(all, place{To: e.To, Folder: in, UID: UID(tail(k))})
		}
	}
	if err != nil {
		return nil, err
	}
	if err := setAside(c.Moves, c.login, placeKey(it), why); err != nil {
		return nil, err
	}
	return all, c.putPlaces(it, all)
}

// mendEntries forgets the places of a message at which no entry can be read.
func (c *change) mendEntries(it spool.Item) error {
	all, err := c.places(it)
	if err != nil {
		return err
	}
	for _, p := range all {
		_, ok, err := Reader{R: c.Tx}.Entry(c.login, p.Folder, p.UID)
		if err != nil && !undecodable(err) {
			return err
		}
		if ok || p.Held != nil {
			continue
		}
		if err := c.forget(it, p); err != nil {
			return err
		}
	}
	return nil
}

// dropDamaged takes an entry out of its folder of which nobody knows whether it was seen.
func (c *change) dropDamaged(f *touched, uid UID, why error) error {
	if err := setAside(c.Moves, c.login, entryKey(c.login, f.ID, uid), why); err != nil {
		return err
	}
	f.count(&Entry{UID: uid}, 0)
	_, err := f.recount(c.Tx, c.login)
	return err
}

// recount counts the entries of a folder anew, and gives the number of the last.
func (f *Folder) recount(r kv.Reader, login mail.Login) (last UID, err error) {
	f.Messages, f.Unseen = 0, 0
	for k, v := range r.Scan(entryKey(login, f.ID, 0), entryKey(login, f.ID, LastUID), &err) {
		var e Entry
		last = UID(tail(k))
		if f.Messages++; decode(k, v, &e) != nil || e.Marks.Flags&Seen == 0 {
			f.Unseen++
		}
	}
	return last, err
}

// mendFolders makes an account's damaged folders anew.
func mendFolders(m *spool.Moves, login mail.Login, b *Box) (err error) {
	var sound, damaged []Folder
	prefix := key(folderPrefix, login)
	for k, v := range m.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		f := Folder{ID: FolderID(tail(k))}
		if derr := decode(k, v, &f); derr != nil {
			report(m, login, derr)
			damaged = append(damaged, Folder{ID: f.ID})
		} else {
			sound = append(sound, f)
		}
	}
	if err != nil {
		return err
	}
	for _, f := range damaged {
		f.Name = standIn(f.ID, sound)
		last, err := f.recount(m.Tx, login)
		if err == nil {
			err = kv.SetAside(m.Tx, folderKey(login, f.ID), int64(m.Now))
		}
		if f.Next = last + 1; err == nil {
			err = b.begin(m, login, f)
		}
		if err != nil {
			return err
		}
		_ = b.subscribe(f.Name) // who has too many finds it in the list of all
	}
	return nil
}

// standIn is the name of a folder that has lost its own.
func standIn(id FolderID, others []Folder) string {
	switch id {
	case Inbox:
		return InboxName
	case Waiting:
		return WaitingName
	}
	name := fmt.Sprintf("Found %d", id)
	for named(others, name) != nil {
		name += "+"
	}
	return name
}

// mendBox makes the row of an account's box anew.
func mendBox(m *spool.Moves, login mail.Login, made mail.Time, why error) (b Box, err error) {
	b.Of = made
	prefix := key(folderPrefix, login)
	for k, v := range m.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		var f Folder
		if b.Last = FolderID(tail(k)); decode(k, v, &f) == nil {
			b.Validity, b.Subscribed = max(b.Validity, f.Validity), append(b.Subscribed, f.Name)
		}
	}
	if slices.Sort(b.Subscribed); err != nil {
		return b, err
	}
	return b, setAside(m, login, key(boxPrefix, login), why)
}

// mendEra gives an era that is as far ahead as any folder, and of no cluster that there is.
func mendEra(m *spool.Moves, why error) (e era, err error) {
	e = era{Cluster: "unknown", Since: m.Now}
	for k, v := range m.Tx.Scan([]byte(folderPrefix), kv.PrefixEnd([]byte(folderPrefix)), &err) {
		var f Folder
		if decode(k, v, &f) == nil {
			e.Ahead = max(e.Ahead, f.Ahead)
		}
	}
	if err != nil {
		return e, err
	}
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectDamaged, Text: why.Error()})
	return e, kv.SetAside(m.Tx, []byte(eraKey), int64(m.Now))
}
