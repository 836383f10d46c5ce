package catalog

import (
	"iter"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage is the billable use of a domain's mirror in one month.
type Usage struct {
	Month  relay.Month `cbor:"-"`
	Domain mail.Domain `cbor:"-"`

	Copies       int64         `cbor:"1,keyasint"`
	Bytes        int64         `cbor:"2,keyasint"`
	MaxRetention time.Duration `cbor:"3,keyasint"` // longest retention of any copy made in the month
}

// usageRetentionMonths is how long Usage is kept, from the start of its month. It matches the retention of relay
// usage.
const usageRetentionMonths = 25

// Price returns the monthly charge for a retention period. The time beyond FreeRetention is prorated by the hour,
// and the result is rounded down to a hundredth of the currency unit.
func Price(retention time.Duration, pricePerDay relay.Money) relay.Money {
	return relay.Money(max(0, retention-FreeRetention)/time.Hour) * pricePerDay / 24
}

func recordUsage(tx kv.Tx, now mail.Time, c *StagedCopy, size int64) error {
	month := relay.MonthOf(now)
	key := append(append(accountPrefix(usagePrefix, c.Ref.Login), month...), c.Domain...)
	v, err := tx.Get(key)
	if err != nil {
		return err
	}
	var u Usage
	if v == nil || kv.Decode(v, &u) != nil {
		u = Usage{}
		if err := tx.Set(expiryKey(month.Add(usageRetentionMonths).Start(), key), nil); err != nil {
			return err
		}
	}
	u.Copies, u.Bytes, u.MaxRetention = u.Copies+1, u.Bytes+size, max(u.MaxRetention, c.Retention)
	return tx.Set(key, kv.Encode(u))
}

// Usage iterates over an account's mirror usage, ordered by month and domain. Undecodable records are skipped, and
// so are not billed.
func (r Reader) Usage(login mail.Login, err *error) iter.Seq[Usage] {
	return func(yield func(Usage) bool) {
		const monthLen = len("2026-12")
		prefix := accountPrefix(usagePrefix, login)
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			var u Usage
			if k = k[len(prefix):]; len(k) < monthLen || kv.Decode(v, &u) != nil {
				continue
			}
			if u.Month, u.Domain = relay.Month(k[:monthLen]), mail.Domain(k[monthLen:]); !yield(u) {
				return
			}
		}
	}
}

// DeleteUsage deletes the usage records of a login that is being reused for a new account.
func DeleteUsage(tx kv.Tx, login mail.Login) error {
	return kv.DeletePrefix(tx, accountPrefix(usagePrefix, login))
}
