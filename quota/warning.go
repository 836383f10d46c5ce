package quota

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A customer is warned when his mail passes these shares of his quota, in percent. The next
// time is news only when it has been below by calm.
const (
	WarnPercent     = 80
	CriticalPercent = 95
	hysteresis      = 10
)

// Threshold is the mark at which an account stands, which was at another before: above that one it
// is to be warned; below it there is room again, and nobody needs to hear of that. 0: at none.
func Threshold(used, limit int64, prev int) int {
	if limit <= 0 {
		return 0
	}
	for _, threshold := range [...]int64{CriticalPercent, WarnPercent} {
		if hasReached(used, limit, threshold) || int64(prev) >= threshold && hasReached(used, limit, threshold-hysteresis) {
			return int(threshold)
		}
	}
	return 0
}

// hasReached reports whether used is so many percent of limit, without a product that is too large.
func hasReached(used, limit, percent int64) bool {
	return used >= limit/100*percent+limit%100*percent/100
}

// Warning is at which mark an account stands, since its owner was last told or room was found.
//
//	uw/<login>  Warned
type Warning struct {
	Threshold int       `cbor:"1,keyasint"`
	At        mail.Time `cbor:"2,keyasint"`
}

const warningPrefix = "uw/"

func warningKey(login mail.Login) []byte { return append([]byte(warningPrefix), login...) }

// LastWarning gives it; without a row, or with one that does not decode, the account is at none.
func LastWarning(r kv.Reader, login mail.Login) (Warning, error) {
	v, err := r.Get(warningKey(login))
	var w Warning
	if err != nil || v == nil || kv.Decode(v, &w) != nil {
		return Warning{}, err
	}
	return w, nil
}

// SetWarning notes it.
func SetWarning(tx kv.Tx, login mail.Login, w Warning) error {
	if w.Threshold == 0 {
		return tx.Delete(warningKey(login))
	}
	return tx.Set(warningKey(login), kv.Encode(w))
}

// Warnings gives all accounts that stand at a mark.
func (r Reader) Warnings(err *error) iter.Seq2[mail.Login, Warning] {
	return func(yield func(mail.Login, Warning) bool) {
		for k, v := range r.R.Scan([]byte(warningPrefix), kv.PrefixEnd([]byte(warningPrefix)), err) {
			var w Warning
			if kv.Decode(v, &w) != nil {
				w = Warning{} // the next warning writes it anew
			}
			if !yield(mail.Login(k[len(warningPrefix):]), w) {
				return
			}
		}
	}
}

// NoWarningDueError says that an account does not stand at the mark that somebody speaks of, or was warned.
func NoWarningDueError(login mail.Login, threshold int) error {
	return &mail.Error{Op: "quota", Kind: mail.NotFound, Err: fmt.Errorf("account %s needs no quota warning for %d %%", login, threshold)}
}
