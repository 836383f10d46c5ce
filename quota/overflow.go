package quota

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Overflow records how a full mailbox affects its forwards. An undeliverable forwarded message is returned to the
// mailbox even if it exceeds the quota. That forward is then paused: new mail for it is deferred, which bounds the excess.
type Overflow struct {
	// Paused lists the paused forwards by mail.ForwardSource.Forward. It applies while both the current usage and
	// UsageAfterReturn exceed the quota.
	Paused           []mail.Address `cbor:"1,keyasint,omitempty"`
	UsageAfterReturn int64          `cbor:"2,keyasint,omitempty"`

	// NotKeptQuota is the quota at which the user was notified that copies are no longer kept, or 0.
	NotKeptQuota int64 `cbor:"3,keyasint,omitempty"`
}

func overflowKey(login mail.Login) []byte { return append([]byte(overflowPrefix), login...) }

// GetOverflow returns an account's Overflow, or the zero value if the record is missing or undecodable.
func GetOverflow(r kv.Reader, login mail.Login) (Overflow, error) {
	v, err := r.Get(overflowKey(login))
	if err != nil || v == nil {
		return Overflow{}, err
	}
	var o Overflow
	if kv.Decode(v, &o) != nil {
		return Overflow{}, nil
	}
	return o, nil
}

// SetOverflow stores an account's Overflow, or deletes it if it is empty.
func SetOverflow(tx kv.Tx, login mail.Login, o Overflow) error {
	if o.IsEmpty() {
		return tx.Delete(overflowKey(login))
	}
	return tx.Set(overflowKey(login), kv.Encode(o))
}

// IsEmpty reports whether o records nothing.
func (o *Overflow) IsEmpty() bool { return len(o.Paused) == 0 && o.NotKeptQuota == 0 }

// Update removes what no longer applies at the given usage and quota. Like a quota warning, the notice about copies is
// repeated only after much space has been freed.
func (o *Overflow) Update(used, limit int64) {
	if min(used, o.UsageAfterReturn) <= limit {
		o.Paused = nil
		o.UsageAfterReturn = 0
	}
	if !hasReached(used, limit, WarnPercent-hysteresis) {
		o.NotKeptQuota = 0
	}
}

// Pause records that a forward has returned a message, which raised the usage to used, above the quota. It reports
// whether the forward was active.
func (o *Overflow) Pause(forward mail.Address, used int64) bool {
	o.UsageAfterReturn = used
	if slices.Contains(o.Paused, forward) {
		return false
	}
	o.Paused = append(o.Paused, forward)
	return true
}

// IsPaused reports whether new mail for a forward must be deferred. limit returns an account's quota.
func (r Reader) IsPaused(source mail.ForwardSource, limit func(mail.Login) int64) (bool, error) {
	o, err := GetOverflow(r.R, source.Login)
	if err != nil || len(o.Paused) == 0 {
		return false, err
	}
	u, err := Get(r.R, source.Login)
	if err != nil {
		return false, err
	}
	o.Update(u.Bytes, limit(source.Login))
	return slices.Contains(o.Paused, source.Forward), nil
}
