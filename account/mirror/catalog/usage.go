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

	Copies  int64         `cbor:"1,keyasint"`
	Bytes   int64         `cbor:"2,keyasint"`
	Longest time.Duration `cbor:"3,keyasint"` // for which one of them was to be kept
}

// usageMonths after its beginning a month is forgotten: when the relay has forgotten it.
const usageMonths = 25

// Price is what a month costs in which mail was kept so long, where each day of that costs so much.
// What is less than a hundredth is left out.
func Price(keep time.Duration, day relay.Money) relay.Money {
	return relay.Money(max(0, keep-Free)/time.Hour) * day / 24
}

func count(tx kv.Tx, now mail.Time, c *Made, size int64) error {
	month := relay.MonthOf(now)
	key := append(append(ofAccount(usageRows, c.Ref.Login), month...), c.Domain...)
	v, err := tx.Get(key)
	if err != nil {
		return err
	}
	var u Usage
	if v == nil || kv.Decode(v, &u) != nil {
		u = Usage{}
		if err := tx.Set(endKey(month.Add(usageMonths).Start(), key), nil); err != nil {
			return err
		}
	}
	u.Copies, u.Bytes, u.Longest = u.Copies+1, u.Bytes+size, max(u.Longest, c.Keep)
	return tx.Set(key, kv.Encode(u))
}

// Used gives what an account's mirrors did, by month and domain. A row that does not decode is not billed.
func (r Reader) Used(login mail.Login, err *error) iter.Seq[Usage] {
	return func(yield func(Usage) bool) {
		const month = len("2026-12")
		prefix := ofAccount(usageRows, login)
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			var u Usage
			if k = k[len(prefix):]; len(k) < month || kv.Decode(v, &u) != nil {
				continue
			}
			if u.Month, u.Domain = relay.Month(k[:month]), mail.Domain(k[month:]); !yield(u) {
				return
			}
		}
	}
}

// ForgetUsage is for a login that is given to somebody else.
func ForgetUsage(tx kv.Tx, login mail.Login) error {
	return kv.DeletePrefix(tx, ofAccount(usageRows, login))
}
