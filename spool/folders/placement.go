package folders

import (
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Placements returns the folder, flags and date of the copies of msg that are not as they arrived.
// It skips damaged records: such a copy is restored as new mail.
func Placements(r kv.Reader, msg *spool.Message) ([]spool.Placement, error) {
	it := spool.Item{Queue: msg.Queue, ID: msg.ID}
	var places []place
	if _, err := read(r, placeKey(it), &places); err != nil {
		return nil, ignoreUnusable(err)
	}
	var out []spool.Placement
	for _, p := range places {
		if !slices.ContainsFunc(msg.To, func(to spool.Recipient) bool { return to.Address == p.To }) {
			continue
		}
		saved, err := placementOf(Reader{R: r}, msg, p)
		if ignoreUnusable(err) != nil {
			return nil, err
		}
		if saved.Folder != "" || saved.Flags != 0 || len(saved.Keywords) > 0 || saved.Date != msg.Arrived {
			out = append(out, saved)
		}
	}
	return out, nil
}

// placementOf returns as much as it could read, also with an error.
func placementOf(r Reader, msg *spool.Message, p place) (spool.Placement, error) {
	login, out := msg.Queue.Login(), spool.Placement{To: p.To, Date: msg.Arrived}
	e := p.Held
	if e == nil {
		entry, ok, err := r.Entry(login, p.Folder, p.UID)
		if !ok {
			return out, err
		}
		e = &entry
	}
	out.Date, out.Flags, out.Keywords = e.Date, uint8(e.Marks.Flags), e.Marks.Keywords
	if p.Folder <= Waiting {
		return out, nil
	}
	f, err := r.Folder(login, p.Folder)
	if err == nil {
		out.Folder, out.FolderID, out.Validity = f.Name, uint32(f.ID), f.Validity
	}
	return out, err
}

// ignoreUnusable returns nil for an error that must not keep mail from being moved: a damaged record, or
// a folder that does not exist or cannot be created.
func ignoreUnusable(err error) error {
	if kind := mail.KindOf(err); undecodable(err) || kind == mail.NotFound || kind == mail.Limit || kind == mail.Invalid {
		return nil
	}
	return err
}

// RestorePlacements prepares the entries of a message that the spool is about to write. They are stored
// like the entries of a held message, so Changed shows them as soon as the message is offered.
//
// created is the creation time of the account. deleted means that the customer deleted the message:
// its \Deleted flag is then cleared, or the next EXPUNGE would delete it again.
func RestorePlacements(m *spool.Moves, it spool.Item, created mail.Time, saved []spool.Placement, deleted bool) error {
	c := &change{Moves: m, login: it.Queue.Login()}
	if err := c.ensureIndexed(created); err != nil {
		return ignoreUnusable(err)
	}
	places, err := c.places(it)
	if err != nil {
		return ignoreUnusable(err)
	}
	for _, s := range saved {
		if slices.ContainsFunc(places, func(p place) bool { return p.To == s.To }) {
			continue
		}
		in, err := c.restoreFolder(&s)
		if ignoreUnusable(err) != nil {
			return err
		}
		if in == 0 {
			in = arrival(it)
		}
		e := &Entry{ID: it.ID, To: s.To, Date: s.Date, Marks: Marks{Flags(s.Flags), s.Keywords}}
		if deleted {
			e.Marks.Flags &^= Deleted
		}
		places = append(places, place{To: s.To, Folder: in, Held: e})
	}
	return c.putPlaces(it, places)
}

// ensureIndexed creates the folders of an account that has none, such as one that was removed and added
// again, and makes them track the spool. The next Sort indexes the account's other mail.
func (c *change) ensureIndexed(created mail.Time) error {
	k := key(progressPrefix, c.login)
	if v, err := c.Tx.Get(k); err != nil || v != nil {
		return err
	}
	if err := found(c.Moves, c.login, created); err != nil {
		return err
	}
	return c.Tx.Set(k, kv.Encode(progress{}))
}

// restoreFolder returns the folder of a placement: the original one even if it was renamed, otherwise the
// one with its name, which is created if necessary. It returns 0 if the copy belongs where mail arrives.
func (c *change) restoreFolder(s *spool.Placement) (FolderID, error) {
	if s.Folder == "" {
		return 0, nil
	}
	r := Reader{R: c.Tx}
	f, err := r.Folder(c.login, FolderID(s.FolderID))
	if ignoreUnusable(err) != nil {
		return 0, err
	}
	if err == nil && f.Validity == s.Validity {
		return f.ID, nil
	}
	all, err := r.Folders(c.login)
	if err != nil {
		return 0, err
	}
	if f := named(all, s.Folder); f != nil {
		return f.ID, nil
	}
	b, err := r.Box(c.login)
	if err != nil {
		return 0, err
	}
	if err := (&Arrange{Login: c.login, Name: s.Folder}).create(c.Moves, &b, all); err != nil {
		return 0, err
	}
	c.tell()
	return b.Last, errors.Join(ignoreUnusable(b.subscribe(s.Folder)), c.Tx.Set(key(boxPrefix, c.login), kv.Encode(b)))
}
