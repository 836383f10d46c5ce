package folders

import (
	"cmp"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Bounds of what is done with entries.
const (
	MaxEntries = 500 // of one command
	MaxTwins   = 15  // of one that makes messages, each with an ID: see machine.MaxCommands

	MaxKeywords       = 32 // of one message
	MaxKeywordBytes   = 100
	maxFolderKeywords = 128 // that a folder tells of; its messages may have others
)

// Some are entries of one folder. Those that are not there any more are passed over.
type Some struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Folder FolderID   `cbor:"2,keyasint"`
	UIDs   []UID      `cbor:"3,keyasint"`
}

// each calls do with those that are there, if they are not more than most.
func (s *Some) each(c *change, most int, do func(*touched, *Entry) error) error {
	if len(s.UIDs) > most {
		return fail(mail.Invalid, "%d messages in one command; at most %d", len(s.UIDs), most)
	}
	f, err := c.folder(s.Folder)
	if err != nil {
		return err
	}
	for _, uid := range s.UIDs {
		e, ok, err := Reader{R: c.Tx}.Entry(s.Login, s.Folder, uid)
		if ok {
			err = do(f, &e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Done says what became of Some.
type Done struct {
	UIDs []UID // those with which it was done
	As   []UID // of a Transfer: their numbers in the other folder

	// Busy: the mail is being pushed, and nothing was done, for it may be on the wire. The session was
	// asked to end: ask again.
	Busy bool
}

// How says what becomes of the marks that a message has; numbers are stored.
type How uint8

// The ways.
const (
	Set   How = 1
	Add   How = 2
	Clear How = 3
)

// Flag changes marks.
type Flag struct {
	Some  Some  `cbor:"1,keyasint"`
	How   How   `cbor:"2,keyasint"`
	Marks Marks `cbor:"3,keyasint,omitzero"`
}

// NoResult implements command.WithoutResult.
func (Flag) NoResult() {}

// Apply does it.
func (g Flag) Apply(m *spool.Moves) error {
	if g.How < Set || g.How > Clear {
		return fail(mail.Invalid, "unknown flag operation %d", g.How)
	}
	if err := g.Marks.check(); err != nil {
		return err
	}
	return edit(m, g.Some.Login, func(c *change) error {
		return g.Some.each(c, MaxEntries, func(f *touched, e *Entry) error {
			now := e.Marks.With(g.How, g.Marks)
			if now.Flags == e.Marks.Flags && slices.Equal(now.Keywords, e.Marks.Keywords) {
				return nil
			}
			if err := now.check(); err != nil {
				return err
			}
			f.count(e, -1)
			e.Marks = now
			return c.put(f, e)
		})
	})
}

// With is what becomes of marks.
func (m Marks) With(how How, other Marks) Marks {
	switch m.Keywords = slices.Clone(m.Keywords); how {
	case Clear:
		return Marks{m.Flags &^ other.Flags, slices.DeleteFunc(m.Keywords, other.Has)}
	case Set:
		m = Marks{}
	}
	m.Flags |= other.Flags
	for _, k := range other.Keywords {
		if !m.Has(k) {
			m.Keywords = append(m.Keywords, k)
		}
	}
	return m
}

// check lets keywords pass that are atoms of IMAP.
func (m *Marks) check() error {
	if len(m.Keywords) > MaxKeywords {
		return fail(mail.Limit, "a message is limited to %d keywords", MaxKeywords)
	}
	for _, k := range m.Keywords {
		odd := func(r rune) bool { return r <= ' ' || r >= 0x7f || strings.ContainsRune(`(){%*"\]`, r) }
		if k == "" || len(k) > MaxKeywordBytes || strings.ContainsFunc(k, odd) {
			return fail(mail.Invalid, "invalid keyword %.40q; use up to %d ASCII characters, without spaces or special characters", k, MaxKeywordBytes)
		}
	}
	return nil
}

// Delete throws messages away. One of Waiting is not pushed any more.
type Delete struct {
	Some   Some   `cbor:"1,keyasint"`
	Marked bool   `cbor:"2,keyasint,omitempty"` // only those that have the flag Deleted
	By     string `cbor:"3,keyasint"`           // for the history

	KeepLimit int64 `cbor:"4,keyasint,omitempty"` // see spool.Taking
}

// Since returns the protocol version that the command needs.
func (d Delete) Since() int { return sinceKeepLimit(d.KeepLimit) }

func sinceKeepLimit(limit int64) int {
	if limit != 0 {
		return 14
	}
	return 11
}

// Apply does it.
func (d Delete) Apply(m *spool.Moves) (done Done, err error) {
	err = edit(m, d.Some.Login, func(c *change) error {
		how, of := spool.Taking{What: spool.PassedDeleted, By: d.By, KeepLimit: d.KeepLimit}, map[mail.ID][]Entry{}
		var messages []mail.ID
		err := d.Some.each(c, MaxEntries, func(f *touched, e *Entry) error {
			if d.Marked && e.Marks.Flags&Deleted == 0 || slices.Contains(done.UIDs, e.UID) {
				return nil
			}
			if err := c.makeWay(f.ID, &done); err != nil || done.Busy {
				return err
			}
			if of[e.ID] == nil {
				messages = append(messages, e.ID)
			}
			done.UIDs, of[e.ID], how.Words = append(done.UIDs, e.UID), append(of[e.ID], *e), "from folder "+f.Name
			return nil
		})
		for i := 0; err == nil && i < len(messages); i++ {
			err = c.take(d.Some.Folder, of[messages[i]], how)
		}
		return err
	})
	return done, err
}

// makeWay finds out whether mail can leave a folder now, when the first message is about to. Programs
// expunge whenever they close one: that alone must not end a push.
func (c *change) makeWay(from FolderID, done *Done) (err error) {
	if from == Waiting && !done.Busy && len(done.UIDs) == 0 {
		done.Busy, err = c.MakeWay(spool.AccountQueue(c.login))
	}
	return err
}

// take takes the copies of entries of one message out of the spool, which tells of it.
func (c *change) take(from FolderID, all []Entry, how spool.Taking) error {
	it, to := all[0].Copy(from).Item(c.login), make([]mail.Address, len(all))
	for i := range all {
		to[i] = all[i].To
	}
	taken, err := c.Take(it, to, how)
	for _, e := range all {
		if err == nil && !slices.Contains(taken, e.To) { // it had lost its mail
			err = c.forget(it, place{To: e.To, Folder: from, UID: e.UID})
		}
	}
	return err
}

// forget drops an entry of a message, with its place.
func (c *change) forget(it spool.Item, old place) error {
	all, err := c.places(it)
	if err == nil {
		err = c.drop(old)
	}
	if err != nil {
		return err
	}
	return c.putPlaces(it, slices.DeleteFunc(all, func(p place) bool { return p == old }))
}

// Transfer copies or moves messages to another folder. A copy takes room as any message does; where
// there is none the error is OverQuota, and nothing is done.
type Transfer struct {
	Some Some     `cbor:"1,keyasint"`
	To   FolderID `cbor:"2,keyasint"`
	Move bool     `cbor:"3,keyasint,omitempty"`
	By   string   `cbor:"4,keyasint,omitempty"` // for the history
}

// Result implements command.WithResult.
func (Transfer) Result() (_ Done) { return }

// Most is how many messages it may name.
func (t *Transfer) Most() int {
	if t.Move && t.Some.Folder != Waiting {
		return MaxEntries
	}
	return MaxTwins
}

// Apply does it.
func (t Transfer) Apply(m *spool.Moves) (done Done, err error) {
	err = edit(m, t.Some.Login, func(c *change) error {
		to, err := c.target(t.To)
		if err != nil {
			return err
		}
		if t.Move && t.Some.Folder != Waiting {
			return t.refile(c, &done)
		}
		return t.Some.each(c, t.Most(), func(from *touched, e *Entry) error {
			if t.Move {
				if err := c.makeWay(from.ID, &done); err != nil || done.Busy {
					return err
				}
			}
			uid, err := t.twin(c, from, to, e)
			if uid != 0 {
				done.UIDs, done.As = append(done.UIDs, e.UID), append(done.As, uid)
			}
			return err
		})
	})
	return done, err
}

// refile moves entries whose mail stays in the mailbox. The places of a message, which may be a thousand, are
// written once.
func (t *Transfer) refile(c *change, done *Done) error {
	var messages []spool.Item
	places := map[spool.Item][]place{}
	err := t.Some.each(c, t.Most(), func(from *touched, e *Entry) (err error) {
		it, old := e.Copy(from.ID).Item(c.login), place{To: e.To, Folder: from.ID, UID: e.UID}
		all, known := places[it]
		if !known {
			if all, err = c.places(it); err != nil {
				return err
			}
			messages = append(messages, it)
		}
		p, err := c.add(t.To, *e)
		if err != nil {
			return err
		}
		places[it] = append(slices.DeleteFunc(all, func(p place) bool { return p == old }), p)
		done.UIDs, done.As = append(done.UIDs, e.UID), append(done.As, p.UID)
		return c.drop(old)
	})
	for i := 0; err == nil && i < len(messages); i++ {
		err = c.putPlaces(messages[i], places[messages[i]])
	}
	return err
}

// target is a folder into which mail is to be put.
func (c *change) target(id FolderID) (*touched, error) {
	if id == Waiting {
		return nil, fail(mail.Denied, "folder %q shows mail queued for your server; messages cannot be added to it", WaitingName)
	}
	return c.folder(id)
}

// twin copies an entry with its mail, or moves one out of the queue.
func (t *Transfer) twin(c *change, from, to *touched, e *Entry) (UID, error) {
	it := e.Copy(from.ID).Item(c.login)
	msg, ok, err := spool.Reader{R: c.Tx}.Message(it.Queue, it.ID)
	if err != nil || !ok {
		return 0, err
	}
	uid, err := c.bring(to.ID, *e, func() error {
		if t.Move {
			if joined, err := c.join(to.ID, &msg, e.To); joined || err != nil {
				return err
			}
		}
		res, err := c.Twin(msg, e.To)
		return cmp.Or(err, refusal(res))
	})
	if err != nil || !t.Move {
		return uid, err
	}
	return uid, c.take(from.ID, []Entry{*e}, spool.Taking{What: spool.PassedCollected, By: t.By, Words: "moved to folder " + to.Name})
}

// join lets a copy that leaves the queue share a message with the one that came into the folder before it. Else who
// deletes a message for five colleagues, by way of Trash, would need five times its room.
func (c *change) join(in FolderID, msg *spool.Message, to mail.Address) (joined bool, err error) {
	for last := range (Reader{R: c.Tx}).Newest(c.login, in, 0, &err) {
		return c.Join(last.ID, msg, to)
	}
	return false, err
}

func refusal(r spool.TargetResult) error {
	switch r.Refusal {
	case spool.Accepted:
		return nil
	case spool.OverQuota:
		return Full(r.Usage, r.Quota)
	}
	return fail(mail.NotFound, "the account no longer exists")
}

// Full is what a customer hears who has no room for one more message.
func Full(usage, quota int64) error {
	return fail(mail.OverQuota, "quota exceeded: your folders and queued mail use %s of %s; delete some messages", mail.Size(usage), mail.Size(quota))
}

// Append puts a message into a folder that its customer brings himself. The text comes beside
// the command, or was staged.
type Append struct {
	Login  mail.Login   `cbor:"1,keyasint"`
	Folder FolderID     `cbor:"2,keyasint"`
	Size   int64        `cbor:"3,keyasint"`
	Staged spool.BodyID `cbor:"4,keyasint,omitempty"`
	Date   mail.Time    `cbor:"5,keyasint,omitempty"` // 0: now
	Marks  Marks        `cbor:"6,keyasint,omitzero"`
}

// Apply gives its number.
func (a Append) Apply(m *spool.Moves, body []byte) (uid UID, err error) {
	if err := a.Marks.check(); err != nil {
		return 0, err
	}
	to := mail.Recipient{Address: mail.Address(a.Login) + storedAt, Notify: mail.NotifyNever}
	message := spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Size: a.Size, Staged: a.Staged,
		Targets: []spool.Target{{Queue: spool.MailboxQueue(a.Login), To: []mail.Recipient{to}}}}
	err = edit(m, a.Login, func(c *change) (err error) {
		if _, err := c.target(a.Folder); err != nil {
			return err
		}
		flow := m.Flow // no mail has come
		uid, err = c.bring(a.Folder, Entry{Date: cmp.Or(a.Date, m.Now), Marks: Marks{}.With(Set, a.Marks)}, func() error {
			kept, err := m.Enqueue(message, body)
			if err != nil {
				return err
			}
			return refusal(kept.Targets[0])
		})
		m.Flow = flow
		return err
	})
	return uid, err
}
