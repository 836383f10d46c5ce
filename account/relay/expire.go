package relay

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage records are retained for two years and correspondents for two weeks. Background maintenance scans for
// expired records in batches and lists them in an Expire command, which deletes them.

// MaxExpire is the maximum number of keys in one Expire command.
const MaxExpire = 1000

// Expire is the command that deletes the listed records if they have expired.
type Expire struct {
	Keys [][]byte `cbor:"1,keyasint"`
}

// expiringPrefixes are the prefixes of the records that expire, in key order.
var expiringPrefixes = [...]string{legacyCorrespondentPrefix, correspondentPrefix, usagePrefix}

// ExpiredKeys scans up to scanLimit records that follow the key after (from the start if it is nil), and returns at
// most MaxExpire expired keys. last is the cursor for the next call, or nil if the scan is complete.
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
			if isExpired, err := cutoff.isExpired(r.R, k, v); err != nil {
				return nil, nil, err
			} else if isExpired {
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

// Apply deletes the expired records and returns their number.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (int, error) {
	if len(c.Keys) > MaxExpire {
		return 0, mail.Failf(mail.Invalid, "cannot expire %d records at once (limit %d)", len(c.Keys), MaxExpire)
	}
	cutoff, n := expiryCutoffAt(now), 0
	for _, key := range c.Keys {
		v, err := tx.Get(key)
		if err != nil {
			return n, err
		}
		if v == nil {
			continue
		}
		if isExpired, err := cutoff.isExpired(tx, key, v); err != nil {
			return n, err
		} else if !isExpired {
			continue
		}
		if err := tx.Delete(key); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// expiryCutoff holds the oldest retained usage month and the current time, which determine whether a record has
// expired.
type expiryCutoff struct {
	month Month
	now   mail.Time
}

func expiryCutoffAt(now mail.Time) expiryCutoff {
	return expiryCutoff{OldestRetainedMonth(now), now}
}

// isExpired reports whether a record has expired. It is always false for keys outside expiringPrefixes.
func (c expiryCutoff) isExpired(r kv.Reader, key, value []byte) (bool, error) {
	switch {
	case bytes.HasPrefix(key, []byte(legacyCorrespondentPrefix)):
		return len(decodeLegacyCorrespondents(value, dayOf(c.now))) == 0, nil
	case bytes.HasPrefix(key, []byte(correspondentPrefix)):
		return isBucketExpired(r, key, value, c.now)
	}
	rest, isUsage := bytes.CutPrefix(key, []byte(usagePrefix))
	_, rest, ok := bytes.Cut(rest, []byte{0})
	return isUsage && ok && len(rest) >= len(monthLayout) && Month(rest[:len(monthLayout)]) < c.month, nil
}
