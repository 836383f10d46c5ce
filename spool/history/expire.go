package history

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxExpired is how many rows one Expire drops at most.
const MaxExpired = 2000

// Expire drops what is older than its life, and what removed accounts have left.
type Expire struct {
	Life  time.Duration `cbor:"1,keyasint"`
	Limit int           `cbor:"2,keyasint"` // of attempts and events

	// After is that of the last answer, if there is More. Without it each command would pass
	// over all that those before have dropped.
	After mail.ID `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ Dropped) { return }

// Dropped answers an Expire.
type Dropped struct {
	Rows  int
	After mail.ID
	More  bool
}

// Expire does it.
func (w *Writer) Expire(c Expire) (Dropped, error) {
	if c.Limit < 1 || c.Limit > MaxExpired || c.Life <= 0 {
		return Dropped{}, mail.Fail(mail.Invalid, fmt.Sprintf("cannot expire %d records older than %s at once; use 1 to %d", c.Limit, c.Life, MaxExpired))
	}
	n, err := w.dropGone(c.Limit)
	if err != nil || n >= c.Limit {
		return Dropped{Rows: n, After: c.After, More: true}, err
	}
	out, err := w.dropOld(c, c.Limit-n)
	out.Rows += n
	return out, err
}

// dropGone drops what accounts that were removed have left.
func (w *Writer) dropGone(limit int) (n int, err error) {
	for n < limit {
		var login mail.Login
		var until []byte
		for k, v := range w.Tx.Scan([]byte(goneRows), kv.PrefixEnd([]byte(goneRows)), &err) {
			login, until = mail.Login(k[len(goneRows):]), bytes.Clone(v)
			break
		}
		if err != nil || until == nil {
			return n, err
		}
		dropped, err := w.dropAccount(login, until, limit-n)
		if err != nil {
			return n, err
		}
		if n += dropped; n >= limit {
			return n, nil
		}
		if err := w.Tx.Delete(goneKey(login)); err != nil {
			return n, err
		}
	}
	return n, nil
}

// dropAccount drops the attempts of an account from an inverted ID on.
func (w *Writer) dropAccount(login mail.Login, from []byte, limit int) (n int, err error) {
	prefix := accountKey(login)
	keys, err := kv.Keys(w.Tx, kv.Range{From: append(bytes.Clone(prefix), from...), To: kv.PrefixEnd(prefix)}, limit)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		if err := w.Tx.Delete(k); err != nil {
			return n, err
		}
		n++
		at, ok := placeOf(k[len(prefix):])
		if !ok {
			continue // no attempt has such a key
		}
		if err := w.Tx.Delete(attemptKey(login, at)); err != nil {
			return n, err
		}
		if at.N != 0 {
			continue
		}
		events := eventKey(login, at.ID)
		if _, err := kv.DeleteFirst(w.Tx, kv.Prefix(events), MaxExpired); err != nil {
			return n, err
		}
	}
	return n, nil
}

// dropOld drops a stretch of what is old: attempts, and the events of the same time. What stands
// under one ID goes together.
func (w *Writer) dropOld(c Expire, limit int) (out Dropped, err error) {
	from := appendID(nil, c.After-1)
	if c.After == 0 {
		key, err := firstAt(w.Tx, w.Now.Add(-c.Life))
		if err != nil || key == nil {
			return out, err
		}
		from = key[len(indexRows):idEnd]
	}
	half := max(limit/2, 1)
	attempts, last, err := w.stretch(indexRows, from, nil, half)
	if err != nil {
		return out, err
	}
	events, short, err := w.stretch(eventRows, from, last, half)
	if err != nil {
		return out, err
	}
	if short != nil { // so many events that they end earlier
		last = short
		attempts = slices.DeleteFunc(attempts, func(k []byte) bool { return bytes.Compare(idOf(k), last) > 0 })
	}
	sheets, err := w.sheetsTo(from, last)
	if err != nil {
		return out, err
	}
	for _, k := range slices.Concat(attempts, events, sheets) {
		if err := w.Tx.Delete(k); err != nil {
			return out, err
		}
	}
	for _, k := range attempts {
		if at, ok := cutKey(k); ok {
			if err := w.Tx.Delete(listKey(at.login(), at.place)); err != nil {
				return out, err
			}
		}
	}
	if out.Rows, out.More = len(attempts)+len(events), last != nil; out.More {
		out.After = mail.ID(^binary.BigEndian.Uint64(last))
	}
	return out, nil
}

// sheetsTo gives the sheets that end between two inverted IDs, or up to the end. One of which some
// attempts stay goes as well: they are the oldest, and few, and searched without it.
func (w *Writer) sheetsTo(from, last []byte) ([][]byte, error) {
	keys := kv.Range{From: append([]byte(sheetRows), from...), To: kv.PrefixEnd(append([]byte(sheetRows), last...))}
	return kv.Keys(w.Tx, keys, MaxExpired)
}

// idOf is the inverted ID in a key below indexRows or eventRows; a damaged key may have less.
func idOf(k []byte) []byte { return k[len(indexRows):min(len(k), idEnd)] }

// stretch gives the rows from an inverted ID on up to another one, or up to the end; at least
// limit of them, and then those of the same ID. last is that ID, if there are more.
func (w *Writer) stretch(rows string, from, until []byte, limit int) (keys [][]byte, last []byte, err error) {
	for k := range w.Tx.Scan(append([]byte(rows), from...), kv.PrefixEnd([]byte(rows)), &err) {
		id := idOf(k)
		if until != nil && bytes.Compare(id, until) > 0 {
			break
		}
		if n := len(keys); n >= limit && !bytes.Equal(id, idOf(keys[n-1])) && len(idOf(keys[n-1])) == idBytes {
			return keys, idOf(keys[n-1]), nil
		}
		keys = append(keys, bytes.Clone(k))
	}
	return keys, nil, err
}

// firstAt finds the newest attempt that is as old as t, or older; nil: there is none. They
// stand in order of time, give or take MaxAgo.
func firstAt(r kv.Reader, t mail.Time) ([]byte, error) {
	upper := kv.PrefixEnd([]byte(indexRows))
	at := func(id uint64) (key []byte, old bool, err error) { // the first sound one from an inverted ID on
		lower := binary.BigEndian.AppendUint64([]byte(indexRows), id)
		for k, v := range r.Scan(lower, upper, &err) {
			_, ok := cutKey(k)
			if made := timeOf(v); ok && made > 0 {
				return bytes.Clone(k), made <= t, nil
			}
		}
		return nil, true, err
	}
	key, old, err := at(0)
	if err != nil || key == nil || old {
		return key, err
	}
	low, high := binary.BigEndian.Uint64(key[len(indexRows):]), ^uint64(0) // low is too new, high old enough
	key = nil
	for low+1 < high {
		mid := low + (high-low)/2
		k, old, err := at(mid)
		switch {
		case err != nil:
			return nil, err
		case old:
			high, key = mid, k
		default:
			low = binary.BigEndian.Uint64(k[len(indexRows):])
		}
	}
	return key, nil
}

// timeOf is when an attempt was made, of its row; 0 of a damaged one.
func timeOf(v []byte) mail.Time {
	r := row{b: v}
	r.begin()
	r.take(2)
	return r.time()
}

// Expirable reports whether an Expire at now would find anything.
func (r Reader) Expirable(now mail.Time, life time.Duration) (bool, error) {
	if found, err := kv.Any(r.R, kv.Prefix(goneRows)); found || err != nil {
		return found, err
	}
	key, err := firstAt(r.R, now.Add(-life))
	return key != nil, err
}
