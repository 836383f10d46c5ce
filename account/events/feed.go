package events

import (
	"errors"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// GlobalState holds the event settings that apply to all accounts.
type GlobalState struct {
	Enabled      bool      `cbor:"1,keyasint,omitempty"` // feeds are enabled for all accounts
	EnabledSince mail.Time `cbor:"2,keyasint,omitempty"` // when Enabled last changed
	Resumed      mail.Time `cbor:"3,keyasint,omitempty"` // end of the latest period in which no events were recorded
	Paused       bool      `cbor:"4,keyasint,omitempty"` // see Pause
}

// GlobalState returns the global settings. used reports whether any feed has ever been enabled.
func (r Reader) GlobalState() (global GlobalState, used bool, err error) {
	if used, err = r.get([]byte(globalKey), &global, ""); mail.IsUndecodable(err) {
		return GlobalState{}, true, nil // the next SetEnabled rewrites the record
	}
	return global, used, err
}

// RecordInterruption records that events were not written for some time before now. Each feed gets a Gap before its
// next event.
func RecordInterruption(tx kv.Tx, now mail.Time) error {
	global, used, err := Reader{tx}.GlobalState()
	if err != nil || !used {
		return err
	}
	global.Resumed = now
	return tx.Set([]byte(globalKey), kv.Encode(global))
}

// Pause is the command that stops or resumes the recording of events and their delivery to webhooks.
type Pause struct {
	On bool   `cbor:"1,keyasint,omitempty"`
	By string `cbor:"2,keyasint"`
}

// Apply implements Command.
func (c Pause) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	global, _, err := Reader{tx}.GlobalState()
	if err != nil || global.Paused == c.On {
		return Result{}, err
	}
	global.Paused, global.Resumed = c.On, now
	if c.On {
		return Result{}, errors.Join(tx.Set([]byte(globalKey), kv.Encode(global)), audit(tx, now, "", c.By, "events pause", ""))
	}
	lastKey, _, err := tx.Last([]byte(feedPrefix), kv.PrefixEnd([]byte(feedPrefix)))
	if err == nil && lastKey == nil && !global.Enabled { // no feed exists, so return to the unused state
		err = tx.Delete([]byte(globalKey))
	} else if err == nil {
		err = tx.Set([]byte(globalKey), kv.Encode(global))
	}
	return Result{}, errors.Join(err, audit(tx, now, "", c.By, "events resume", ""))
}

// Feed describes an account's event feed. The feed holds the events after Dropped, up to and including Last.
type Feed struct {
	Login mail.Login `cbor:"-"`

	AccountCreated mail.Time `cbor:"1,keyasint,omitempty"` // detects a feed left behind when an older protocol version removed the account
	Enabled        bool      `cbor:"2,keyasint,omitempty"` // enabled regardless of GlobalState.Enabled
	Started        mail.Time `cbor:"3,keyasint,omitempty"` // when the feed was first enabled
	Last           Position  `cbor:"4,keyasint,omitzero"`
	Dropped        Position  `cbor:"5,keyasint,omitzero"`
	PrunedUpTo     uint64    `cbor:"6,keyasint,omitempty"` // last event deleted; lags behind Dropped after the account is removed
	Oldest         mail.Time `cbor:"7,keyasint,omitempty"` // At of the oldest retained event
	HookCount      int       `cbor:"8,keyasint,omitempty"`
	LastHookNumber uint64    `cbor:"9,keyasint,omitempty"` // most recently assigned Hook.Number

	stale bool // the stored record belongs to an earlier account with this login
}

// Len returns the number of retained events.
func (f *Feed) Len() uint64 { return f.Last.Number - f.Dropped.Number }

// tombstone returns the feed that remains after the account is removed, with all events marked as dropped.
func (f *Feed) tombstone() *Feed {
	return &Feed{Login: f.Login, Last: f.Last, Dropped: f.Last, PrunedUpTo: f.PrunedUpTo}
}

func (r Reader) loadFeed(login mail.Login) (f *Feed, found bool, err error) {
	f = &Feed{Login: login}
	found, err = r.get(feedKey(login), f, `"bsmtpd events LOGIN --on" recreates the feed, without webhooks`)
	return f, found, err
}

// Feed returns an account's feed, which is empty if it was never enabled. It returns mail.NotFound if the account
// does not exist.
func (r Reader) Feed(login mail.Login) (*Feed, error) {
	f, found, err := r.loadFeed(login)
	if err != nil {
		return nil, err
	}
	return r.bindToAccount(f, found)
}

// EnabledLogins returns the set of logins whose feed is enabled individually.
func (r Reader) EnabledLogins() (enabled map[mail.Login]bool, err error) {
	enabled = map[mail.Login]bool{}
	for k, value := range r.R.Scan([]byte(feedPrefix), kv.PrefixEnd([]byte(feedPrefix)), &err) {
		var f Feed
		if kv.Decode(value, &f) == nil && f.Enabled {
			enabled[mail.Login(k[len(feedPrefix):])] = true
		}
	}
	return enabled, err
}

// bindToAccount associates f with the account that now has its login. The feed of an earlier account is replaced
// with its tombstone.
func (r Reader) bindToAccount(f *Feed, found bool) (*Feed, error) {
	a, err := directory.Reader{R: r.R}.Account(f.Login)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, mail.Failf(mail.NotFound, "there is no account %s", f.Login)
	}
	if found && f.AccountCreated != a.Created {
		f = f.tombstone()
		f.stale = true
	}
	f.AccountCreated = a.Created
	return f, nil
}

// rebuildFeed returns a replacement for an undecodable feed record, with all existing events marked as dropped.
func (r Reader) rebuildFeed(login mail.Login) (f *Feed, err error) {
	f = &Feed{Login: login}
	prefix := key(eventPrefix, login)
	for k := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if f.Last.Number == 0 {
			f.PrunedUpTo = keyNumber(k) - 1
		}
		f.Last.Number = keyNumber(k)
	}
	f.Dropped = f.Last
	return f, err
}

func (f *Feed) write(tx kv.Tx) error {
	if f.stale {
		if err := deleteHooks(tx, f.Login); err != nil {
			return err
		}
		f.stale = false
	}
	return tx.Set(feedKey(f.Login), kv.Encode(f))
}

// setStarted sets Started for a feed without a record. If feeds are enabled globally, Started is backdated, because
// the feed may have been enabled long ago and have missed events since.
func (f *Feed) setStarted(global GlobalState, now mail.Time) {
	if f.Started = now; global.Enabled {
		f.Started = max(global.EnabledSince, f.AccountCreated)
	}
}

func (f *Feed) append(tx kv.Tx, now mail.Time, e *Event) error {
	if f.Len() == 0 {
		f.Oldest = now
	}
	e.At, f.Last = now, Position{Number: f.Last.Number + 1, At: now}
	return tx.Set(key(eventPrefix, f.Login, f.Last.Number), kv.Encode(e))
}

// Publish appends an event to an account's feed, if the feed is enabled. An undecodable record must not block mail,
// so the event is then discarded without an error.
func Publish(tx kv.Tx, now mail.Time, global GlobalState, login mail.Login, e Event) (published bool, err error) {
	r := Reader{tx}
	f, found, err := r.loadFeed(login)
	if err == nil && (f.Enabled || global.Enabled) {
		f, err = r.bindToAccount(f, found)
	}
	switch {
	case mail.IsUndecodable(err), mail.KindOf(err) == mail.NotFound:
		return false, nil
	case err != nil || !f.Enabled && !global.Enabled:
		return false, err
	}
	if f.Started == 0 {
		f.setStarted(global, now)
	}
	if lastActive := max(f.Started, f.Last.At); global.Resumed > lastActive || !f.Enabled && global.EnabledSince > lastActive {
		err = f.append(tx, now, &Event{Kind: Gap, State: GapPaused})
	}
	return true, errors.Join(err, f.append(tx, now, &e), f.write(tx))
}

// SetEnabled is the command that enables or disables an account's feed or, if Login is empty, the global setting.
// Existing events stay until they expire.
type SetEnabled struct {
	Login   mail.Login `cbor:"1,keyasint,omitempty"`
	Enabled bool       `cbor:"2,keyasint,omitempty"`
	By      string     `cbor:"3,keyasint"`
}

// Apply implements Command.
func (c SetEnabled) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	action := "events off"
	if c.Enabled {
		action = "events on"
	}
	changed, err := c.apply(tx, now)
	if err != nil || !changed {
		return Result{}, err
	}
	return Result{Login: c.Login}, audit(tx, now, c.Login, c.By, action, "")
}

func (c SetEnabled) apply(tx kv.Tx, now mail.Time) (changed bool, err error) {
	r := Reader{tx}
	if c.Login == "" {
		global, _, err := r.GlobalState()
		if err != nil || global.Enabled == c.Enabled {
			return false, err
		}
		global.Enabled, global.EnabledSince = c.Enabled, now
		return true, tx.Set([]byte(globalKey), kv.Encode(global))
	}
	f, err := r.Feed(c.Login)
	if mail.IsUndecodable(err) && c.Enabled {
		if f, err = r.rebuildFeed(c.Login); err == nil {
			f, err = r.bindToAccount(f, true)
		}
	}
	switch {
	case err != nil || f.Enabled == c.Enabled:
		return false, err
	case c.Enabled:
		return true, errors.Join(f.enable(tx, now), f.write(tx))
	case f.HookCount > 0:
		return false, mail.Failf(mail.Conflict, "account %s has webhooks, which need its event feed; remove them first: bsmtpd webhook list %[1]s", c.Login)
	}
	f.Enabled = false
	return true, f.write(tx)
}

func (f *Feed) enable(tx kv.Tx, now mail.Time) error {
	global, _, err := Reader{tx}.GlobalState()
	if err != nil || f.Enabled {
		return err
	}
	if f.Enabled = true; f.Started == 0 {
		f.setStarted(global, now)
	} else if !global.Enabled || global.EnabledSince > max(f.Started, f.Last.At) {
		err = f.append(tx, now, &Event{Kind: Gap, State: GapPaused})
	}
	return errors.Join(err, tx.Set([]byte(globalKey), kv.Encode(global)))
}

// DeleteAccount removes the feed and webhooks of a removed account. There may be many events, so it only marks them
// as dropped, and Expire deletes them later.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	f, found, err := Reader{tx}.loadFeed(login)
	if mail.IsUndecodable(err) {
		f, err = Reader{tx}.rebuildFeed(login)
	}
	if err != nil || !found {
		return err
	}
	if err := deleteHooks(tx, login); err != nil {
		return err
	}
	return f.tombstone().writeOrDelete(tx)
}

// writeOrDelete stores the feed, or deletes it if it is a tombstone with no event records left.
func (f *Feed) writeOrDelete(tx kv.Tx) error {
	if f.Started == 0 && f.PrunedUpTo == f.Last.Number {
		return tx.Delete(feedKey(f.Login))
	}
	return f.write(tx)
}

// AdoptFeed starts the publishing of events if the account has brought an enabled feed from another cluster, and
// reports whether it has.
func AdoptFeed(tx kv.Tx, login mail.Login) (enabled bool, err error) {
	f, _, err := Reader{tx}.loadFeed(login)
	if err != nil || !f.Enabled {
		return false, err
	}
	_, used, err := Reader{tx}.GlobalState()
	if err != nil || used {
		return true, err
	}
	return true, tx.Set([]byte(globalKey), kv.Encode(GlobalState{}))
}
