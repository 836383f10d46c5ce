package history

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxExpireBatch is the maximum Limit of an Expire.
const MaxExpireBatch = 2000

// Expire is the command that deletes history older than Retention, and the history of removed accounts.
type Expire struct {
	Retention time.Duration `cbor:"1,keyasint"`
	Limit     int           `cbor:"2,keyasint"` // counts both attempts and events

	// After is the previous ExpireResult.After, if that result had More set. Without it, each command would scan
	// past all the records that earlier ones deleted.
	After mail.ID `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ ExpireResult) { return }

// ExpireResult is the result of an Expire. If More is set, the caller should repeat the command with After.
type ExpireResult struct {
	Records int `cbor:"Rows"`
	After   mail.ID
	More    bool
}

// Expire deletes one batch of records, starting with those of removed accounts.
func (w *Writer) Expire(c Expire) (ExpireResult, error) {
	if c.Limit < 1 || c.Limit > MaxExpireBatch || c.Retention <= 0 {
		return ExpireResult{}, mail.Failf(mail.Invalid, "cannot expire %d records older than %s at once; use 1 to %d", c.Limit, c.Retention, MaxExpireBatch)
	}
	n, err := w.dropDeletedAccounts(c.Limit)
	if err != nil || n >= c.Limit {
		return ExpireResult{Records: n, After: c.After, More: true}, err
	}
	res, err := w.dropExpired(c, c.Limit-n)
	if res.Records += n; err != nil || res.More {
		return res, err
	}
	n, err = kv.DeleteFirst(w.Tx, expiredCounts(w.Now, c.Retention), c.Limit)
	res.Records, res.More = res.Records+n, n == c.Limit
	return res, err
}

// dropDeletedAccounts deletes at most limit attempts of removed accounts. It deletes an account's tombstone once
// all its attempts are gone.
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

// dropAccount deletes at most limit of an account's attempts and their events, starting at the inverted ID from and
// moving back in time.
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
			continue // a malformed key refers to no attempt
		}
		if err := w.deleteAttempt(attemptKey(login, id)); err != nil {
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

// dropExpired deletes one batch of expired attempts, with the events and summaries in the same ID range. Records
// with the same ID are always deleted together.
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
	if lastEventID != nil { // the events reached their limit first
		last = lastEventID
		attempts = slices.DeleteFunc(attempts, func(k []byte) bool { return bytes.Compare(invertedID(k), last) > 0 })
	}
	summaries, err := w.summaryKeys(from, last)
	if err != nil {
		return res, err
	}
	for _, k := range slices.Concat(events, summaries) {
		if err := w.Tx.Delete(k); err != nil {
			return res, err
		}
	}
	for _, k := range attempts {
		if err := w.deleteAttempt(k); err != nil {
			return res, err
		}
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

// summaryKeys returns the keys of the summaries that end between the inverted IDs from and last. A nil last means
// no upper bound. This includes a summary whose attempts have only partly expired; the few that remain are the
// oldest, and are searched without it.
func (w *Writer) summaryKeys(from, last []byte) ([][]byte, error) {
	keys := kv.Range{From: append([]byte(summaryPrefix), from...), To: kv.PrefixEnd(append([]byte(summaryPrefix), last...))}
	return kv.Keys(w.Tx, keys, MaxExpireBatch)
}

// invertedID returns the inverted ID in a key under attemptPrefix or eventPrefix. It may be shorter than idBytes if
// the key is damaged.
func invertedID(k []byte) []byte { return k[len(attemptPrefix):min(len(k), idEnd)] }

// scanKeys returns the keys under prefix with inverted IDs from from through until, or to the end if until is nil.
// It stops after limit keys, but never between two keys with the same ID. If it stops early, last is the final
// inverted ID; otherwise it is nil.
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

// seekTime returns the key of the newest attempt made at or before t, or nil if there is none. It uses binary
// search, because attempts are sorted by time to within MaxAttemptAge.
func seekTime(r kv.Reader, t mail.Time) ([]byte, error) {
	upper := kv.PrefixEnd([]byte(attemptPrefix))
	probe := func(id uint64) (key []byte, old bool, err error) { // reads the first intact attempt at or after an inverted ID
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
	low, high := binary.BigEndian.Uint64(key[len(attemptPrefix):]), ^uint64(0) // invariant: low is too new, and high is old enough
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

// attemptTime returns the time by which an encoded attempt is ordered and expires, or 0 if the record is damaged.
func attemptTime(v []byte) mail.Time {
	r := recordReader{b: v}
	r.checkVersion()
	flags := r.byte()
	if r.byte(); flags&flagMoved != 0 && len(r.b) > movedTimeBytes {
		r.b = r.b[len(r.b)-movedTimeBytes:]
	}
	return r.time()
}

// HasExpired reports whether an Expire command applied at now would have anything to delete.
func (r Reader) HasExpired(now mail.Time, retention time.Duration) (bool, error) {
	if found, err := kv.Any(r.R, kv.Prefix(tombstonePrefix)); found || err != nil {
		return found, err
	}
	if found, err := kv.Any(r.R, expiredCounts(now, retention)); found || err != nil {
		return found, err
	}
	key, err := seekTime(r.R, now.Add(-retention))
	return key != nil, err
}
