package events

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of one Expire command.
const (
	maxFeeds   = 200
	maxExpired = 5000 // event records
)

// expirySlack is how long an event may outlive its retention, so that a busy feed does not need a command at every
// scan.
const expirySlack = time.Hour

// Expire is the command that deletes the listed accounts' events beyond the age or count limit, and the feeds of
// removed accounts. It does not wait for webhooks: a webhook that is too far behind receives a Gap event.
type Expire struct {
	Logins    []mail.Login  `cbor:"1,keyasint"`
	Retention time.Duration `cbor:"2,keyasint"`
	MaxEvents uint64        `cbor:"3,keyasint"` // per account
}

// NextExpire returns c with Logins set to the next accounts after the given login that need expiry. Logins is empty
// if there are no more.
func (r Reader) NextExpire(c Expire, after mail.Login, now mail.Time) (_ Expire, err error) {
	c.Logins = nil
	for k, value := range r.R.Scan(append(feedKey(after), 0), kv.PrefixEnd([]byte(feedPrefix)), &err) {
		f := Feed{Login: mail.Login(k[len(feedPrefix):])}
		if kv.Decode(value, &f) != nil {
			continue
		}
		due := f.PrunedUpTo < f.Dropped.Number || f.Len() > c.MaxEvents || f.Len() > 0 && now.Sub(f.Oldest) > c.Retention+expirySlack
		if !due && f.HookCount > 0 { // a node at an older protocol version may have removed the account
			current, err := r.bindToAccount(&f, true)
			due = mail.KindOf(err) == mail.NotFound || err == nil && current.stale
		}
		if due {
			if c.Logins = append(c.Logins, f.Login); len(c.Logins) == maxFeeds {
				break
			}
		}
	}
	return c, err
}

// Apply deletes up to maxExpired events. Result.More reports that some may remain.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if len(c.Logins) > maxFeeds || c.Retention <= 0 || c.MaxEvents == 0 {
		return Result{}, mail.Failf(mail.Invalid, "event expiry needs a retention time, a count, and at most %d accounts", maxFeeds)
	}
	r, budget := Reader{tx}, maxExpired
	for _, login := range c.Logins {
		f, err := r.Feed(login)
		if mail.KindOf(err) == mail.NotFound || err == nil && f.stale {
			if err = DeleteAccount(tx, login); err == nil {
				f, _, err = r.loadFeed(login)
			}
		}
		if mail.IsUndecodable(err) {
			continue
		}
		if err == nil {
			err = c.pruneFeed(tx, now, f, &budget)
		}
		if err != nil || budget == 0 {
			return Result{More: true}, err
		}
	}
	return Result{}, nil
}

// pruneFeed deletes up to *budget expired events of one feed, and subtracts their number from *budget.
func (c Expire) pruneFeed(tx kv.Tx, now mail.Time, f *Feed, budget *int) (err error) {
	var numbers []uint64
	for k, value := range tx.Scan(key(eventPrefix, f.Login, f.PrunedUpTo+1), kv.PrefixEnd(key(eventPrefix, f.Login)), &err) {
		n := keyNumber(k)
		if n > f.Dropped.Number {
			e := decodeEvent(value, n)
			if f.Oldest = e.At; len(numbers) == *budget || f.Len() <= c.MaxEvents && now.Sub(e.At) <= c.Retention {
				break
			}
			f.Dropped = e.Position
		} else if len(numbers) == *budget {
			break
		}
		f.PrunedUpTo, numbers = n, append(numbers, n)
	}
	*budget -= len(numbers)
	for _, n := range numbers {
		if err == nil {
			err = tx.Delete(key(eventPrefix, f.Login, n))
		}
	}
	if err != nil {
		return err
	}
	return f.writeOrDelete(tx)
}
