package lists

import (
	"bytes"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Put adds, changes and removes entries. The items are independent: one that fails leaves the
// others.
type Put struct {
	Items []Item `cbor:"1,keyasint"`
	By    string `cbor:"2,keyasint"` // who, for the entries and the audit
}

// Result implements command.WithResult.
func (Put) Result() (_ []Done) { return }

// Item is one entry to write, or to remove.
type Item struct {
	Entry  Entry `cbor:"1,keyasint"`
	Remove bool  `cbor:"2,keyasint,omitempty"` // whatever it says; the entry's reason is why
}

// Done says what became of an item.
type Done struct {
	Entry Entry  // as it is now, or was before it was removed
	Was   Entry  // before; zero: there was none
	Same  bool   // it was so before, and nothing was written
	Kind  uint8  // a mail.Kind when it failed
	Text  string // why; empty: done
}

// Err is the failure as an error, or nil.
func (d *Done) Err() error {
	if d.Text == "" {
		return nil
	}
	return mail.Fail(mail.Kind(d.Kind), d.Text)
}

func failed(kind mail.Kind, format string, args ...any) Done {
	return Done{Kind: uint8(kind), Text: fmt.Sprintf(format, args...)}
}

// Apply writes the entries. may says whether there is such an account, with such a domain; it is
// asked once for each item that is not the provider's.
func (c Put) Apply(tx kv.Tx, now mail.Time, may func(mail.Login, mail.Domain) error) ([]Done, error) {
	out := make([]Done, len(c.Items))
	for i, it := range c.Items {
		var err error
		switch {
		case i >= MaxBatch:
			out[i] = failed(mail.Limit, "too many entries in one command: %d (limit %d)", len(c.Items), MaxBatch)
		case it.Remove:
			out[i], err = remove(tx, now, it.Entry.Key())
		default:
			e := it.Entry
			e.By, e.At = c.By, now
			out[i], err = put(tx, now, e, may)
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

func put(tx kv.Tx, now mail.Time, e Entry, may func(mail.Login, mail.Domain) error) (Done, error) {
	if err := e.check(); err != nil {
		return failed(mail.Invalid, "%v", err), nil
	}
	if !e.InForce(now) {
		return failed(mail.Invalid, "%s: the expiry time is in the past", e.Whom), nil
	}
	if e.Account != "" {
		err := may(e.Account, e.Domain)
		if kind := mail.KindOf(err); err != nil && (kv.IsDamage(err) || kind != mail.NotFound && kind != mail.Broken) {
			return Done{}, err
		} else if err != nil {
			return failed(kind, "%v", err), nil
		}
	}
	old, err := was(tx, e.Key())
	if err != nil {
		return Done{}, err
	}
	if old != nil && old.Same(&e) {
		return Done{Entry: *old, Was: *old, Same: true}, nil
	}
	if old == nil {
		if d, err := hasRoom(tx, e.Account); err != nil || d.Text != "" {
			return d, err
		}
	}
	done, grows := Done{Entry: e}, 1
	if old != nil {
		done.Was, grows = *old, 0
	}
	if err := count(tx, now, e.Account, grows); err != nil {
		return Done{}, err
	}
	key := entryKey(e.Key())
	if err := setEnd(tx, key, old, &e); err != nil {
		return Done{}, err
	}
	return done, entryTable.Put(tx, key, e)
}

// was reads the entry that another takes the place of. One that does not decode is replaced.
func was(tx kv.Tx, k Key) (*Entry, error) {
	old, err := entryTable.Get(tx, entryKey(k))
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		return &Entry{Account: k.Account, Domain: k.Domain, Whom: k.Whom, Reason: "(its row was damaged)"}, nil
	}
	return old, err
}

func hasRoom(tx kv.Tx, login mail.Login) (Done, error) {
	for _, bound := range []struct {
		key  []byte
		most int
		what string
	}{{headKey(login), mostOf(login), "this list has"}, {[]byte(totalKey), MaxEntries, "all lists together have"}} {
		h, err := head(tx, bound.key)
		if err != nil {
			return Done{}, err
		}
		if h.Count >= bound.most {
			return failed(mail.Limit, "%s reached the limit of %d entries; remove some, or block a network or domain instead", bound.what, h.Count), nil
		}
	}
	return Done{}, nil
}

func mostOf(login mail.Login) int {
	if login == "" {
		return MaxOfProvider
	}
	return MaxOfAccount
}

// setEnd brings the row of an entry's end from old to e; either may be nil.
func setEnd(tx kv.Tx, key []byte, old, e *Entry) error {
	if old != nil && old.Until != 0 {
		if err := tx.Delete(endKey(old.Until, key)); err != nil {
			return err
		}
	}
	if e == nil || e.Until == 0 {
		return nil
	}
	return tx.Set(endKey(e.Until, key), nil)
}

// head reads a Head. One that does not decode is made anew of what there is.
func head(tx kv.Tx, key []byte) (Head, error) {
	h, err := headTable.Get(tx, key)
	switch {
	case err == nil && h == nil:
		return Head{}, nil
	case err == nil:
		return *h, nil
	case mail.KindOf(err) != mail.Broken || kv.IsDamage(err):
		return Head{}, err
	}
	var made Head
	lower, upper := append(bytes.Clone(key), 0), append(bytes.Clone(key), 1)
	if string(key) == totalKey {
		lower, upper = []byte(allRows), key
	}
	err = nil
	for k := range tx.Scan(lower, upper, &err) {
		if isEntry(k) {
			made.Count++
		}
	}
	return made, err
}

// count changes the heads by so many entries, before their rows change. The version is the time, or one more than the last:
// also where all rows were taken back once, none stands for two lists.
func count(tx kv.Tx, now mail.Time, login mail.Login, by int) error {
	total, err := head(tx, []byte(totalKey))
	if err != nil {
		return err
	}
	own, err := head(tx, headKey(login))
	if err != nil {
		return err
	}
	total.Version = max(total.Version+1, uint64(now))
	total.Count += by
	own.Version, own.Count = total.Version, own.Count+by
	if err := headTable.Put(tx, []byte(totalKey), total); err != nil {
		return err
	}
	if own.Count <= 0 {
		return tx.Delete(headKey(login))
	}
	return headTable.Put(tx, headKey(login), own)
}

func remove(tx kv.Tx, now mail.Time, k Key) (Done, error) {
	old, err := was(tx, k)
	if err != nil {
		return Done{}, err
	}
	if old == nil {
		return failed(mail.NotFound, "there is no entry for %s", k), nil
	}
	return Done{Entry: *old, Was: *old}, drop(tx, now, old)
}

func drop(tx kv.Tx, now mail.Time, e *Entry) error {
	if err := count(tx, now, e.Account, -1); err != nil {
		return err
	}
	key := entryKey(e.Key())
	if err := setEnd(tx, key, e, nil); err != nil {
		return err
	}
	return tx.Delete(key)
}
