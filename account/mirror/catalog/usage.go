package catalog

import (
	"iter"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage is what the mirror of a domain has done in a month.
type Usage struct {
	Month  relay.Month `cbor:"-"`
	Domain mail.Domain `cbor:"-"`

	Copies       int64         `cbor:"1,keyasint"`
	Bytes        int64         `cbor:"2,keyasint"`
	MaxRetention time.Duration `cbor:"3,keyasint"` // for which one of them was to be kept
}

// usageRetentionMonths after its beginning a month is forgotten: when the relay has forgotten it.
const usageRetentionMonths = 25

// Price is what a month costs in which mail was kept so long, where each day of that costs so much.
// What is less than a hundredth is left out.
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

// Usage gives what an account's mirrors did, by month and domain. A row that does not decode is not billed.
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

// DeleteUsage is for a login that is given to somebody else.
func DeleteUsage(tx kv.Tx, login mail.Login) error {
	return kv.DeletePrefix(tx, accountPrefix(usagePrefix, login))
}
