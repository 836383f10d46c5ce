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

// MaxExpireBatch is how many rows one Expire drops at most.
const MaxExpireBatch = 2000

// Expire drops what is older than its life, and what removed accounts have left.
type Expire struct {
	Retention time.Duration `cbor:"1,keyasint"`
	Limit     int           `cbor:"2,keyasint"` // of attempts and events

	// After is that of the last answer, if there is More. Without it each command would pass
	// over all that those before have dropped.
	After mail.ID `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ ExpireResult) { return }

// ExpireResult answers an Expire.
type ExpireResult struct {
	Records int `cbor:"Rows"`
	After   mail.ID
	More    bool
}

// Expire does it.
func (w *Writer) Expire(c Expire) (ExpireResult, error) {
	if c.Limit < 1 || c.Limit > MaxExpireBatch || c.Retention <= 0 {
		return ExpireResult{}, mail.Fail(mail.Invalid, fmt.Sprintf("cannot expire %d records older than %s at once; use 1 to %d", c.Limit, c.Retention, MaxExpireBatch))
	}
	n, err := w.dropDeletedAccounts(c.Limit)
	if err != nil || n >= c.Limit {
		return ExpireResult{Records: n, After: c.After, More: true}, err
	}
	res, err := w.dropExpired(c, c.Limit-n)
	res.Records += n
	return res, err
}

// dropDeletedAccounts drops what accounts that were removed have left.
func (w *Writer) dropDeletedAccounts(limit int) (n int, err error) {
	for n < limit {
		var login mail.Login
		var until []byte
		for k, v := range w.Tx.Scan([]byte(tombstonePrefix), kv.PrefixEnd([]byte(tombstonePrefix)), &err) {
			login, until = mail.Login(k[len(tombstonePrefix):]), bytes.Clone(v)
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
		if err := w.Tx.Delete(tombstoneKey(login)); err != nil {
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
		id, ok := decodeAttemptID(k[len(prefix):])
		if !ok {
			continue // no attempt has such a key
		}
		if err := w.Tx.Delete(attemptKey(login, id)); err != nil {
			return n, err
		}
		if id.Seq != 0 {
			continue
		}
		eventsKey := eventKey(login, id.ID)
		if _, err := kv.DeleteFirst(w.Tx, kv.Prefix(eventsKey), MaxExpireBatch); err != nil {
			return n, err
		}
	}
	return n, nil
}

// dropExpired drops a stretch of what is old: attempts, and the events of the same time. What stands
// under one ID goes together.
func (w *Writer) dropExpired(c Expire, limit int) (res ExpireResult, err error) {
	from := appendID(nil, c.After-1)
	if c.After == 0 {
		key, err := seekTime(w.Tx, w.Now.Add(-c.Retention))
		if err != nil || key == nil {
			return res, err
		}
		from = key[len(attemptPrefix):idEnd]
	}
	half := max(limit/2, 1)
	attempts, last, err := w.scanKeys(attemptPrefix, from, nil, half)
	if err != nil {
		return res, err
	}
	events, lastEventID, err := w.scanKeys(eventPrefix, from, last, half)
	if err != nil {
		return res, err
	}
	if lastEventID != nil { // so many events that they end earlier
		last = lastEventID
		attempts = slices.DeleteFunc(attempts, func(k []byte) bool { return bytes.Compare(invertedID(k), last) > 0 })
	}
	summaries, err := w.summaryKeys(from, last)
	if err != nil {
		return res, err
	}
	for _, k := range slices.Concat(attempts, events, summaries) {
		if err := w.Tx.Delete(k); err != nil {
			return res, err
		}
	}
	for _, k := range attempts {
		if parsed, ok := parseKey(k); ok {
			if err := w.Tx.Delete(accountIndexKey(parsed.login(), parsed.attempt)); err != nil {
				return res, err
			}
		}
	}
	if res.Records, res.More = len(attempts)+len(events), last != nil; res.More {
		res.After = mail.ID(^binary.BigEndian.Uint64(last))
	}
	return res, nil
}

// summaryKeys gives the sheets that end between two inverted IDs, or up to the end. One of which some
// attempts stay goes as well: they are the oldest, and few, and searched without it.
func (w *Writer) summaryKeys(from, last []byte) ([][]byte, error) {
	keys := kv.Range{From: append([]byte(summaryPrefix), from...), To: kv.PrefixEnd(append([]byte(summaryPrefix), last...))}
	return kv.Keys(w.Tx, keys, MaxExpireBatch)
}

// invertedID is the inverted ID in a key below attemptPrefix or eventPrefix; a damaged key may have less.
func invertedID(k []byte) []byte { return k[len(attemptPrefix):min(len(k), idEnd)] }

// scanKeys gives the rows from an inverted ID on up to another one, or up to the end; at least
// limit of them, and then those of the same ID. last is that ID, if there are more.
func (w *Writer) scanKeys(prefix string, from, until []byte, limit int) (keys [][]byte, last []byte, err error) {
	for k := range w.Tx.Scan(append([]byte(prefix), from...), kv.PrefixEnd([]byte(prefix)), &err) {
		id := invertedID(k)
		if until != nil && bytes.Compare(id, until) > 0 {
			break
		}
		if n := len(keys); n >= limit && !bytes.Equal(id, invertedID(keys[n-1])) && len(invertedID(keys[n-1])) == idBytes {
			return keys, invertedID(keys[n-1]), nil
		}
		keys = append(keys, bytes.Clone(k))
	}
	return keys, nil, err
}

// seekTime finds the newest attempt that is as old as t, or older; nil: there is none. They
// stand in order of time, give or take MaxAttemptAge.
func seekTime(r kv.Reader, t mail.Time) ([]byte, error) {
	upper := kv.PrefixEnd([]byte(attemptPrefix))
	probe := func(id uint64) (key []byte, old bool, err error) { // the first sound one from an inverted ID on
		lower := binary.BigEndian.AppendUint64([]byte(attemptPrefix), id)
		for k, v := range r.Scan(lower, upper, &err) {
			_, ok := parseKey(k)
			if created := attemptTime(v); ok && created > 0 {
				return bytes.Clone(k), created <= t, nil
			}
		}
		return nil, true, err
	}
	key, old, err := probe(0)
	if err != nil || key == nil || old {
		return key, err
	}
	low, high := binary.BigEndian.Uint64(key[len(attemptPrefix):]), ^uint64(0) // low is too new, high old enough
	key = nil
	for low+1 < high {
		mid := low + (high-low)/2
		k, old, err := probe(mid)
		switch {
		case err != nil:
			return nil, err
		case old:
			high, key = mid, k
		default:
			low = binary.BigEndian.Uint64(k[len(attemptPrefix):])
		}
	}
	return key, nil
}

// attemptTime is when an attempt was made, of its row; 0 of a damaged one.
func attemptTime(v []byte) mail.Time {
	r := recordReader{b: v}
	r.checkVersion()
	r.take(2)
	return r.time()
}

// HasExpired reports whether an Expire at now would find anything.
func (r Reader) HasExpired(now mail.Time, retention time.Duration) (bool, error) {
	if found, err := kv.Any(r.R, kv.Prefix(tombstonePrefix)); found || err != nil {
		return found, err
	}
	key, err := seekTime(r.R, now.Add(-retention))
	return key != nil, err
}
