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

// mortal are the rows that have a life, in order.
var mortal = [...]string{knownRows, usageRows}

// Due looks at the next rows after a key (nil: from the first on), and gives those that an Expire may
// name, at most MaxExpire. last is where to go on; nil: these were the last.
func (r Reader) Due(after []byte, now mail.Time, look int) (due [][]byte, last []byte, err error) {
	lives := lifeAt(now)
	for _, rows := range mortal {
		from, end := []byte(rows), kv.PrefixEnd([]byte(rows))
		if bytes.Compare(after, from) >= 0 {
			from = append(bytes.Clone(after), 0)
		}
		if bytes.Compare(from, end) >= 0 {
			continue
		}
		for k, v := range r.R.Scan(from, end, &err) {
			if lives.past(k, v) {
				due = append(due, bytes.Clone(k))
			}
			if look--; look == 0 || len(due) == MaxExpire {
				return due, bytes.Clone(k), nil
			}
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return due, nil, nil
}

// Apply deletes them, and says how many.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (int, error) {
	if len(c.Keys) > MaxExpire {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("cannot expire %d records at once (limit %d)", len(c.Keys), MaxExpire))
	}
	lives, n := lifeAt(now), 0
	for _, key := range c.Keys {
		v, err := tx.Get(key)
		if err != nil {
			return n, err
		}
		if v == nil || !lives.past(key, v) {
			continue
		}
		if err := tx.Delete(key); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// life is what rows have to be of to stay.
type life struct {
	month Month
	today uint16
}

func lifeAt(now mail.Time) life { return life{FirstKept(now), dayOf(now)} }

// past reports a row that nobody needs any more. Other rows than the mortal ones never are.
func (l life) past(key, value []byte) bool {
	if bytes.HasPrefix(key, []byte(knownRows)) {
		return len(readKnown(value, l.today)) == 0
	}
	rest, usage := bytes.CutPrefix(key, []byte(usageRows))
	_, rest, sound := bytes.Cut(rest, []byte{0})
	return usage && sound && len(rest) >= len(monthForm) && Month(rest[:len(monthForm)]) < l.month
}
