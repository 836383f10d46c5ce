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
	FirstMark = 80
	LastMark  = 95
	calm      = 10
)

// Mark is the mark at which an account stands, which was at another before: above that one it
// is to be warned; below it there is room again, and nobody needs to hear of that. 0: at none.
func Mark(used, limit int64, was int) int {
	if limit <= 0 {
		return 0
	}
	for _, mark := range [...]int64{LastMark, FirstMark} {
		if reaches(used, limit, mark) || int64(was) >= mark && reaches(used, limit, mark-calm) {
			return int(mark)
		}
	}
	return 0
}

// reaches reports whether used is so many percent of limit, without a product that is too large.
func reaches(used, limit, percent int64) bool {
	return used >= limit/100*percent+limit%100*percent/100
}

// Warned is at which mark an account stands, since its owner was last told or room was found.
//
//	uw/<login>  Warned
type Warned struct {
	Mark int       `cbor:"1,keyasint"`
	At   mail.Time `cbor:"2,keyasint"`
}

const warnedPrefix = "uw/"

func warnedKey(login mail.Login) []byte { return append([]byte(warnedPrefix), login...) }

// WarnedAt gives it; without a row, or with one that does not decode, the account is at none.
func WarnedAt(r kv.Reader, login mail.Login) (Warned, error) {
	v, err := r.Get(warnedKey(login))
	var w Warned
	if err != nil || v == nil || kv.Decode(v, &w) != nil {
		return Warned{}, err
	}
	return w, nil
}

// SetWarned notes it.
func SetWarned(tx kv.Tx, login mail.Login, w Warned) error {
	if w.Mark == 0 {
		return tx.Delete(warnedKey(login))
	}
	return tx.Set(warnedKey(login), kv.Encode(w))
}

// Warned gives all accounts that stand at a mark.
func (r Reader) Warned(err *error) iter.Seq2[mail.Login, Warned] {
	return func(yield func(mail.Login, Warned) bool) {
		for k, v := range r.R.Scan([]byte(warnedPrefix), kv.PrefixEnd([]byte(warnedPrefix)), err) {
			var w Warned
			if kv.Decode(v, &w) != nil {
				w = Warned{} // the next warning writes it anew
			}
			if !yield(mail.Login(k[len(warnedPrefix):]), w) {
				return
			}
		}
	}
}

// NotNews says that an account does not stand at the mark that somebody speaks of, or was warned.
func NotNews(login mail.Login, mark int) error {
	return &mail.Error{Op: "quota", Kind: mail.NotFound, Err: fmt.Errorf("account %s needs no quota warning for %d %%", login, mark)}
}
