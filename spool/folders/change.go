package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// change is what one command does to the entries of one account. It keeps the rows of folders in
// step, and writes each of them once, at its end.
type change struct {
	*spool.Moves
	login   mail.Login
	folders []*touched
}

type touched struct {
	Folder
	span Span // of entries that were changed; zero: none
}

// edit lets do change the entries of an account whose folders are sorted. Before that an entry may be of
// mail that was delivered or is held.
func edit(m *spool.Moves, login mail.Login, do func(*change) error) error {
	p, err := readProgress(m.Tx, login)
	if err != nil {
		return err
	}
	if p.Step < sorted {
		return fail(mail.Conflict, "the folders of account %s are not open; log in again", login)
	}
	return alter(m, login, do)
}

// alter lets do change entries. What the spool tells meanwhile is a part of the change.
func alter(m *spool.Moves, login mail.Login, do func(*change) error) error {
	c, told := &change{Moves: m, login: login}, m.Changed
	m.Changed = c.follow
	defer func() { m.Changed = told }()
	if err := do(c); err != nil {
		return err
	}
	return c.end()
}

// Changed is for spool.Moves.Changed. Mail moves whatever is wrong with the rows of folders.
func Changed(m *spool.Moves, it spool.Item, msg *spool.Message) error {
	login := it.Queue.Login()
	follows, err := m.Tx.Get(key(progressPrefix, login))
	if err != nil || follows == nil {
		return err
	}
	c := change{Moves: m, login: login}
	err = errors.Join(c.follow(it, msg), c.end())
	switch {
	case undecodable(err): // Sort mends it, and catches up
		report(m, login, err)
		return m.Tx.Set(key(progressPrefix, login), kv.Encode(progress{}))
	case mail.KindOf(err) == mail.Limit || mail.KindOf(err) == mail.NotFound:
		report(m, login, err)
		return nil
	}
	return err
}

func (c *change) folder(id FolderID) (*touched, error) {
	for _, f := range c.folders {
		if f.ID == id {
			return f, nil
		}
	}
	f, err := Reader{R: c.Tx}.Folder(c.login, id)
	if err != nil {
		return nil, err
	}
	c.folders = append(c.folders, &touched{Folder: f})
	return c.folders[len(c.folders)-1], nil
}

func (c *change) end() error {
	changed := false
	for _, f := range c.folders {
		if f.span == (Span{}) {
			continue
		}
		changed = true
		f.note(f.span)
		if err := c.Tx.Set(folderKey(c.login, f.ID), kv.Encode(&f.Folder)); err != nil {
			return err
		}
	}
	if changed {
		c.tell()
	}
	return nil
}

// tell wakes those who wait for news of the account.
func (c *change) tell() {
	c.Effects = append(c.Effects, spool.Effect{Kind: spool.EffectFolders, Login: c.login})
}

// count notes that an entry has come (1) or gone (-1).
func (f *touched) count(e *Entry, n int64) {
	f.Messages += n
	if e.Marks.Flags&Seen == 0 {
		f.Unseen += n
	}
	if f.span.From == 0 || e.UID < f.span.From {
		f.span.From = e.UID
	}
	f.span.To = max(f.span.To, e.UID)
}

// put writes an entry, and counts it.
func (c *change) put(f *touched, e *Entry) error {
	f.count(e, 1)
	for _, k := range e.Marks.Keywords {
		if indexOf(f.Keywords, k) < 0 && len(f.Keywords) < maxFolderKeywords {
			f.Keywords = append(f.Keywords, k)
		}
	}
	return c.Tx.Set(entryKey(c.login, f.ID, e.UID), kv.Encode(e))
}

// add gives an entry the next number of a folder.
func (c *change) add(in FolderID, e Entry) (place, error) {
	f, err := c.folder(in)
	if err != nil {
		return place{}, err
	}
	if f.Next == LastUID {
		return place{}, fail(mail.Limit, "folder %q has run out of UIDs", f.Name)
	}
	e.UID = f.Next
	f.Next++
	return place{To: e.To, Folder: in, UID: e.UID}, c.put(f, &e)
}

// drop takes an entry out of its folder.
func (c *change) drop(p place) error {
	f, err := c.folder(p.Folder)
	if err != nil {
		return err
	}
	e, ok, err := Reader{R: c.Tx}.Entry(c.login, p.Folder, p.UID)
	if undecodable(err) {
		return c.dropDamaged(f, p.UID, err)
	}
	if !ok {
		return err
	}
	f.count(&e, -1)
	return c.Tx.Delete(entryKey(c.login, p.Folder, p.UID))
}

func (c *change) places(it spool.Item) (all []place, err error) {
	if _, err = read(c.Tx, placeKey(it), &all); undecodable(err) {
		return c.mendPlaces(it, err)
	}
	return all, err
}

func (c *change) putPlaces(it spool.Item, all []place) error {
	if len(all) == 0 {
		return c.Tx.Delete(placeKey(it))
	}
	return c.Tx.Set(placeKey(it), kv.Encode(all))
}

// follow gives a message one entry for each copy that is offered, and no other. A nil message has left.
func (c *change) follow(it spool.Item, msg *spool.Message) error {
	was, err := c.places(it)
	if err != nil {
		return err
	}
	var offered []mail.Address
	if msg != nil {
		offered = msg.Offered()
	}
	var is []place
	for _, p := range was {
		switch i := slices.Index(offered, p.To); {
		case i >= 0:
			offered = slices.Delete(offered, i, i+1)
			p, err = c.show(it, p)
			is = append(is, p)
		case msg != nil && slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return r.Address == p.To }):
			p, err = c.hide(msg, p)
			is = append(is, p)
		case p.Held == nil:
			err = c.drop(p)
		}
		if err != nil {
			return err
		}
	}
	for _, to := range offered {
		p, err := c.add(arrival(it), Entry{ID: it.ID, To: to, Date: msg.Arrived})
		if err != nil {
			return err
		}
		is = append(is, p)
	}
	if slices.Equal(is, was) {
		return nil
	}
	return c.putPlaces(it, is)
}

// arrival is the folder in which a message stands at first.
func arrival(it spool.Item) FolderID {
	if it.Queue.IsAccount() {
		return Waiting
	}
	return Inbox
}

// hide takes the entry of a held message out of its folder, and remembers it. Else a hold of all that an
// account has would end with all of it in Inbox, unread, for the next POP3 client to take away.
func (c *change) hide(msg *spool.Message, p place) (place, error) {
	if p.Held != nil {
		return p, nil
	}
	e, ok, err := Reader{R: c.Tx}.Entry(c.login, p.Folder, p.UID)
	if err != nil && !undecodable(err) {
		return p, err
	}
	if !ok {
		e = Entry{ID: msg.ID, To: p.To, Date: msg.Arrived}
	}
	return place{To: p.To, Folder: p.Folder, Held: &e}, c.drop(p)
}

// show puts an entry back that was hidden, with a new number.
func (c *change) show(it spool.Item, p place) (place, error) {
	if p.Held == nil {
		return p, nil
	}
	if _, err := c.folder(p.Folder); mail.KindOf(err) == mail.NotFound { // it looked empty, and was removed
		p.Folder = arrival(it)
	} else if err != nil {
		return p, err
	}
	return c.add(p.Folder, *p.Held)
}

// bring lets keep put one message into the spool, or one more recipient into a message. His entry is then like e, in
// a folder of choice. Its number is 0 if nothing was kept.
func (c *change) bring(in FolderID, e Entry, keep func() error) (uid UID, err error) {
	told := c.Changed
	defer func() { c.Changed = told }()
	c.Changed = func(it spool.Item, msg *spool.Message) error {
		if msg == nil { // a damaged one was set aside on the way
			return told(it, nil)
		}
		others, err := c.places(it)
		if err != nil {
			return err
		}
		e.ID, e.To = msg.ID, msg.To[len(msg.To)-1].Address
		p, err := c.add(in, e)
		if err != nil {
			return err
		}
		uid = p.UID
		return c.putPlaces(it, append(others, p))
	}
	err = keep()
	return uid, err
}
