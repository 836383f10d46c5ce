package quota

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A customer is warned when their usage reaches these percentages of the quota. A warning is repeated only after
// usage has fallen more than hysteresis percentage points below its threshold.
const (
	WarnPercent     = 80
	CriticalPercent = 95
	hysteresis      = 10
)

// Threshold returns the warning threshold that an account has reached, or 0 for none, given its previous threshold
// prev. A result above prev calls for a warning. A result below prev means that space was freed, and needs no
// notification.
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

// hasReached reports whether used is at least the given percentage of limit, avoiding integer overflow.
func hasReached(used, limit, percent int64) bool {
	return used >= limit/100*percent+limit%100*percent/100
}

// Warning records the threshold about which an account has been warned, and when it last changed because of a warning
// or because space was freed.
type Warning struct {
	Threshold int       `cbor:"1,keyasint"`
	At        mail.Time `cbor:"2,keyasint"`

	// Due is a higher threshold that a message has crossed, and DueLevel the level at that time. The warning is sent even
	// if the usage has dropped since.
	Due      int   `cbor:"3,keyasint,omitempty"`
	DueLevel Level `cbor:"4,keyasint,omitzero"`

	// RefusedSize is the size of the last message for which the account had no room, and RefusedAt its time.
	RefusedSize int64     `cbor:"5,keyasint,omitempty"`
	RefusedAt   mail.Time `cbor:"6,keyasint,omitempty"`

	// OfMailbox means that Threshold concerns only the mailbox; see Level.IsMailbox.
	OfMailbox bool `cbor:"7,keyasint,omitempty"`
}

// Warned returns the threshold about which the account has been warned at a level. A warning about a full mailbox does
// not replace the last warning before pushed mail is refused too.
func (w Warning) Warned(l Level) int {
	if w.OfMailbox && !l.IsMailbox {
		return min(w.Threshold, WarnPercent)
	}
	return w.Threshold
}

func warningKey(login mail.Login) []byte { return append([]byte(warningPrefix), login...) }

// LastWarning returns an account's Warning, or the zero value if the record is missing or undecodable.
func LastWarning(r kv.Reader, login mail.Login) (Warning, error) {
	v, err := r.Get(warningKey(login))
	var w Warning
	if err != nil || v == nil || kv.Decode(v, &w) != nil {
		return Warning{}, err
	}
	return w, nil
}

// SetWarning stores an account's Warning, or deletes it if it records nothing.
func SetWarning(tx kv.Tx, login mail.Login, w Warning) error {
	if w.Threshold == 0 && w.Due == 0 && w.RefusedSize == 0 {
		return tx.Delete(warningKey(login))
	}
	return tx.Set(warningKey(login), kv.Encode(w))
}

// Warnings yields all accounts that have a Warning record.
func (r Reader) Warnings(err *error) iter.Seq2[mail.Login, Warning] {
	return func(yield func(mail.Login, Warning) bool) {
		for k, v := range r.R.Scan([]byte(warningPrefix), kv.PrefixEnd([]byte(warningPrefix)), err) {
			var w Warning
			if kv.Decode(v, &w) != nil {
				w = Warning{} // the next warning rewrites the damaged record
			}
			if !yield(mail.Login(k[len(warningPrefix):]), w) {
				return
			}
		}
	}
}

// NoWarningDueError returns the error for an account that is not at the given threshold, or has already been
// warned.
func NoWarningDueError(login mail.Login, threshold int) error {
	return &mail.Error{Op: "quota", Kind: mail.NotFound, Err: fmt.Errorf("account %s needs no quota warning for %d %%", login, threshold)}
}
