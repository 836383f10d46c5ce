package events

import (
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// All is what holds for all accounts.
type All struct {
	On      bool      `cbor:"1,keyasint,omitempty"` // each has a feed
	Since   mail.Time `cbor:"2,keyasint,omitempty"` // of On
	Resumed mail.Time `cbor:"3,keyasint,omitempty"` // until then no events were written
	Paused  bool      `cbor:"4,keyasint,omitempty"` // see Pause
}

// All reads that. used: some feed was switched on, once.
func (r Reader) All() (a All, used bool, err error) {
	if used, err = r.get([]byte(allRow), &a, ""); undecodable(err) {
		return All{}, true, nil // the next Switch writes it anew
	}
	return a, used, err
}

// Interrupt notes that there was a time without events. Each feed tells so in front of its next one.
func Interrupt(tx kv.Tx, now mail.Time) error {
	a, used, err := Reader{tx}.All()
	if err != nil || !used {
		return err
	}
	a.Resumed = now
	return tx.Set([]byte(allRow), kv.Encode(a))
}

// Pause has no events written and no webhooks called, or ends that. It is for the way back to a build that knows
// none: a node that starts with it applies some commands before the others hear that it is older.
type Pause struct {
	On bool   `cbor:"1,keyasint,omitempty"`
	By string `cbor:"2,keyasint"`
}

// Apply does it.
func (c Pause) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	all, _, err := Reader{tx}.All()
	if err != nil || all.Paused == c.On {
		return Done{}, err
	}
	all.Paused, all.Resumed = c.On, now
	if c.On {
		return Done{}, errors.Join(tx.Set([]byte(allRow), kv.Encode(all)), audit(tx, now, "", c.By, "events pause", ""))
	}
	some, _, err := tx.Last([]byte(feedRows), kv.PrefixEnd([]byte(feedRows)))
	if err == nil && some == nil && !all.On { // it is as if there had been none
		err = tx.Delete([]byte(allRow))
	} else if err == nil {
		err = tx.Set([]byte(allRow), kv.Encode(all))
	}
	return Done{}, errors.Join(err, audit(tx, now, "", c.By, "events resume", ""))
}

// Feed is an account's. It has the events behind Dropped, up to Last.
type Feed struct {
	Login mail.Login `cbor:"-"`

	Of      mail.Time `cbor:"1,keyasint,omitempty"` // when the account was made: an older release removes accounts and leaves this
	On      bool      `cbor:"2,keyasint,omitempty"` // whatever All says
	Began   mail.Time `cbor:"3,keyasint,omitempty"` // when it was first on
	Last    Place     `cbor:"4,keyasint,omitzero"`
	Dropped Place     `cbor:"5,keyasint,omitzero"`
	Swept   uint64    `cbor:"6,keyasint,omitempty"` // rows are deleted up to this number; it lags where an account has left
	Oldest  mail.Time `cbor:"7,keyasint,omitempty"` // At of the first event that is kept
	Hooks   int       `cbor:"8,keyasint,omitempty"`
	Made    uint64    `cbor:"9,keyasint,omitempty"` // the number of the latest hook

	another bool // the row is of an earlier account of this name
}

// Kept is how many events it has.
func (f *Feed) Kept() uint64 { return f.Last.Number - f.Dropped.Number }

// emptied is f when its account has left.
func (f *Feed) emptied() *Feed {
	return &Feed{Login: f.Login, Last: f.Last, Dropped: f.Last, Swept: f.Swept}
}

func (r Reader) stored(login mail.Login) (f *Feed, there bool, err error) {
	f = &Feed{Login: login}
	there, err = r.get(feedKey(login), f, `"bsmtpd events LOGIN --on" recreates the feed, without webhooks`)
	return f, there, err
}

// Feed reads an account's, which is empty if it was never on. mail.NotFound: there is no such account.
func (r Reader) Feed(login mail.Login) (*Feed, error) {
	f, there, err := r.stored(login)
	if err != nil {
		return nil, err
	}
	return r.owned(f, there)
}

// SwitchedOn are the logins whose feed is on by itself.
func (r Reader) SwitchedOn() (on map[mail.Login]bool, err error) {
	on = map[mail.Login]bool{}
	for k, row := range r.R.Scan([]byte(feedRows), kv.PrefixEnd([]byte(feedRows)), &err) {
		var f Feed
		if kv.Decode(row, &f) == nil && f.On {
			on[mail.Login(k[len(feedRows):])] = true
		}
	}
	return on, err
}

// owned gives a stored feed as the account of its name has it.
func (r Reader) owned(f *Feed, there bool) (*Feed, error) {
	a, err := directory.Reader{R: r.R}.Account(f.Login)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", f.Login))
	}
	if there && f.Of != a.Created {
		f = f.emptied()
		f.another = true
	}
	f.Of = a.Created
	return f, nil
}

// mended stands for a feed whose row is damaged: its events count as dropped.
func (r Reader) mended(login mail.Login) (f *Feed, err error) {
	f = &Feed{Login: login}
	prefix := key(eventRows, login)
	for k := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if f.Last.Number == 0 {
			f.Swept = numberIn(k) - 1
		}
		f.Last.Number = numberIn(k)
	}
	f.Dropped = f.Last
	return f, err
}

func (f *Feed) write(tx kv.Tx) error {
	if f.another {
		if err := dropHooks(tx, f.Login); err != nil {
			return err
		}
		f.another = false
	}
	return tx.Set(feedKey(f.Login), kv.Encode(f))
}

// begin notes since when a feed is on that has had no row. With all others it may have been for long, and have missed events.
func (f *Feed) begin(all All, now mail.Time) {
	if f.Began = now; all.On {
		f.Began = max(all.Since, f.Of)
	}
}

func (f *Feed) append(tx kv.Tx, now mail.Time, e *Event) error {
	if f.Kept() == 0 {
		f.Oldest = now
	}
	e.At, f.Last = now, Place{Number: f.Last.Number + 1, At: now}
	return tx.Set(key(eventRows, f.Login, f.Last.Number), kv.Encode(e))
}

// Tell adds an event to an account's feed, if that is on. A row that does not decode keeps no mail out: nothing is told then.
func Tell(tx kv.Tx, now mail.Time, all All, login mail.Login, e Event) (told bool, err error) {
	r := Reader{tx}
	f, there, err := r.stored(login)
	if err == nil && (f.On || all.On) {
		f, err = r.owned(f, there)
	}
	switch {
	case undecodable(err), mail.KindOf(err) == mail.NotFound:
		return false, nil
	case err != nil || !f.On && !all.On:
		return false, err
	}
	if f.Began == 0 {
		f.begin(all, now)
	}
	if heard := max(f.Began, f.Last.At); all.Resumed > heard || !f.On && all.Since > heard {
		err = f.append(tx, now, &Event{Kind: Gap, State: Paused})
	}
	return true, errors.Join(err, f.append(tx, now, &e), f.write(tx))
}

// Switch says whether an account has a feed, or, without a Login, whether all have. What was written stays until its time is over.
type Switch struct {
	Login mail.Login `cbor:"1,keyasint,omitempty"`
	On    bool       `cbor:"2,keyasint,omitempty"`
	By    string     `cbor:"3,keyasint"`
}

// Apply does it.
func (c Switch) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	action := "events off"
	if c.On {
		action = "events on"
	}
	changed, err := c.apply(tx, now)
	if err != nil || !changed {
		return Done{}, err
	}
	return Done{Login: c.Login}, audit(tx, now, c.Login, c.By, action, "")
}

func (c Switch) apply(tx kv.Tx, now mail.Time) (changed bool, err error) {
	r := Reader{tx}
	if c.Login == "" {
		all, _, err := r.All()
		if err != nil || all.On == c.On {
			return false, err
		}
		all.On, all.Since = c.On, now
		return true, tx.Set([]byte(allRow), kv.Encode(all))
	}
	f, err := r.Feed(c.Login)
	if undecodable(err) && c.On {
		if f, err = r.mended(c.Login); err == nil {
			f, err = r.owned(f, true)
		}
	}
	switch {
	case err != nil || f.On == c.On:
		return false, err
	case c.On:
		return true, errors.Join(f.switchOn(tx, now), f.write(tx))
	case f.Hooks > 0:
		return false, mail.Fail(mail.Conflict, fmt.Sprintf("account %s has webhooks, which need its event feed; remove them first: bsmtpd webhook list %[1]s", c.Login))
	}
	f.On = false
	return true, f.write(tx)
}

func (f *Feed) switchOn(tx kv.Tx, now mail.Time) error {
	all, _, err := Reader{tx}.All()
	if err != nil || f.On {
		return err
	}
	if f.On = true; f.Began == 0 {
		f.begin(all, now)
	} else if !all.On || all.Since > max(f.Began, f.Last.At) {
		err = f.append(tx, now, &Event{Kind: Gap, State: Paused})
	}
	return errors.Join(err, tx.Set([]byte(allRow), kv.Encode(all)))
}

// Forget takes its feed and webhooks from an account that leaves. The events may be many: nobody finds them
// from now on, and Expire deletes them.
func Forget(tx kv.Tx, login mail.Login) error {
	f, there, err := Reader{tx}.stored(login)
	if undecodable(err) {
		f, err = Reader{tx}.mended(login)
	}
	if err != nil || !there {
		return err
	}
	if err := dropHooks(tx, login); err != nil {
		return err
	}
	return f.emptied().keep(tx)
}

// keep writes a feed, or deletes one that is nobody's and has no rows left.
func (f *Feed) keep(tx kv.Tx) error {
	if f.Began == 0 && f.Swept == f.Last.Number {
		return tx.Delete(feedKey(f.Login))
	}
	return f.write(tx)
}
