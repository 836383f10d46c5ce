package events

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of one Expire.
const (
	maxFeeds   = 200
	maxExpired = 5000 // rows
)

// slack is how long an event may outstay its life, so that a busy feed does not cost a command at each look.
const slack = time.Hour

// Expire drops the events of some accounts that are too old or too many, and the feeds of accounts that have left.
// It does not wait for webhooks: one that is so far behind is told of the gap.
type Expire struct {
	Logins []mail.Login  `cbor:"1,keyasint"`
	Life   time.Duration `cbor:"2,keyasint"`
	Keep   uint64        `cbor:"3,keyasint"` // events of one account
}

// Due gives c with the next accounts behind a login for which it has something to do; none: there are no more.
func (r Reader) Due(c Expire, after mail.Login, now mail.Time) (_ Expire, err error) {
	c.Logins = nil
	for k, row := range r.R.Scan(append(feedKey(after), 0), kv.PrefixEnd([]byte(feedRows)), &err) {
		f := Feed{Login: mail.Login(k[len(feedRows):])}
		if kv.Decode(row, &f) != nil {
			continue
		}
		due := f.Swept < f.Dropped.Number || f.Kept() > c.Keep || f.Kept() > 0 && now.Sub(f.Oldest) > c.Life+slack
		if !due && f.Hooks > 0 { // an older release may have removed the account
			his, err := r.owned(&f, true)
			due = mail.KindOf(err) == mail.NotFound || err == nil && his.another
		}
		if due {
			if c.Logins = append(c.Logins, f.Login); len(c.Logins) == maxFeeds {
				break
			}
		}
	}
	return c, err
}

// Apply does a part of it.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if len(c.Logins) > maxFeeds || c.Life <= 0 || c.Keep == 0 {
		return Done{}, mail.Fail(mail.Invalid, fmt.Sprintf("event expiry needs a retention time, a count, and at most %d accounts", maxFeeds))
	}
	r, left := Reader{tx}, maxExpired
	for _, login := range c.Logins {
		f, err := r.Feed(login)
		if mail.KindOf(err) == mail.NotFound || err == nil && f.another {
			if err = Forget(tx, login); err == nil {
				f, _, err = r.stored(login)
			}
		}
		if undecodable(err) {
			continue
		}
		if err == nil {
			err = c.sweep(tx, now, f, &left)
		}
		if err != nil || left == 0 {
			return Done{More: true}, err
		}
	}
	return Done{}, nil
}

// sweep deletes rows of one feed while there are some left to it.
func (c Expire) sweep(tx kv.Tx, now mail.Time, f *Feed, left *int) (err error) {
	var numbers []uint64
	for k, row := range tx.Scan(key(eventRows, f.Login, f.Swept+1), kv.PrefixEnd(key(eventRows, f.Login)), &err) {
		n := numberIn(k)
		if n > f.Dropped.Number {
			e := decode(row, n)
			if f.Oldest = e.At; len(numbers) == *left || f.Kept() <= c.Keep && now.Sub(e.At) <= c.Life {
				break
			}
			f.Dropped = e.Place
		} else if len(numbers) == *left {
			break
		}
		f.Swept, numbers = n, append(numbers, n)
	}
	*left -= len(numbers)
	for _, n := range numbers {
		if err == nil {
			err = tx.Delete(key(eventRows, f.Login, n))
		}
	}
	if err != nil {
		return err
	}
	return f.keep(tx)
}
