package relay

import (
	"bytes"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage is kept for two years, and people whom a server has written to for two weeks. Rows past that are
// looked for by whoever keeps house, a stretch at a time, and named in a command that deletes them.

// MaxExpire is how many rows one Expire may name.
const MaxExpire = 1000

// Expire deletes those of the rows that it names that are past their life.
type Expire struct {
	Keys [][]byte `cbor:"1,keyasint"`
}

// expiringPrefixes are the rows that have a life, in order.
var expiringPrefixes = [...]string{correspondentPrefix, usagePrefix}

// ExpiredKeys looks at the next rows after a key (nil: from the first on), and gives those that an Expire may
// name, at most MaxExpire. last is where to go on; nil: these were the last.
func (r Reader) ExpiredKeys(after []byte, now mail.Time, scanLimit int) (expired [][]byte, last []byte, err error) {
	cutoff := expiryCutoffAt(now)
	for _, prefix := range expiringPrefixes {
		from, end := []byte(prefix), kv.PrefixEnd([]byte(prefix))
		if bytes.Compare(after, from) >= 0 {
			from = append(bytes.Clone(after), 0)
		}
		if bytes.Compare(from, end) >= 0 {
			continue
		}
		for k, v := range r.R.Scan(from, end, &err) {
			if cutoff.isExpired(k, v) {
				expired = append(expired, bytes.Clone(k))
			}
			if scanLimit--; scanLimit == 0 || len(expired) == MaxExpire {
				return expired, bytes.Clone(k), nil
			}
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return expired, nil, nil
}

// Apply deletes them, and says how many.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (int, error) {
	if len(c.Keys) > MaxExpire {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("cannot expire %d records at once (limit %d)", len(c.Keys), MaxExpire))
	}
	cutoff, n := expiryCutoffAt(now), 0
	for _, key := range c.Keys {
		v, err := tx.Get(key)
		if err != nil {
			return n, err
		}
		if v == nil || !cutoff.isExpired(key, v) {
			continue
		}
		if err := tx.Delete(key); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// expiryCutoff is what rows have to be of to stay.
type expiryCutoff struct {
	month Month
	today uint16
}

func expiryCutoffAt(now mail.Time) expiryCutoff {
	return expiryCutoff{OldestRetainedMonth(now), dayOf(now)}
}

// isExpired reports a row that nobody needs any more. Other rows than the mortal ones never are.
func (c expiryCutoff) isExpired(key, value []byte) bool {
	if bytes.HasPrefix(key, []byte(correspondentPrefix)) {
		return len(decodeCorrespondents(value, c.today)) == 0
	}
	rest, isUsage := bytes.CutPrefix(key, []byte(usagePrefix))
	_, rest, ok := bytes.Cut(rest, []byte{0})
	return isUsage && ok && len(rest) >= len(monthLayout) && Month(rest[:len(monthLayout)]) < c.month
}
