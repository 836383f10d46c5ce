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

	// Returned is the size of the returned mail and its reports, less what has since been deleted from the mailbox. It
	// does not count against mail for the customer's server, because that customer may never read the mailbox.
	Returned int64 `cbor:"4,keyasint,omitempty"`

	// Recent has the IDs of the last returned messages, so that one with several failed copies is stored once.
	Recent []mail.ID `cbor:"5,keyasint,omitempty"`
}

// maxRecent limits Overflow.Recent.
const maxRecent = 16

// AddReturned records a returned message.
func (o *Overflow) AddReturned(id mail.ID, size int64) {
	o.Returned += size
	o.Recent = append(o.Recent, id)
	o.Recent = o.Recent[max(0, len(o.Recent)-maxRecent):]
}

// ReturnedBytes returns an account's Overflow.Returned.
func (r Reader) ReturnedBytes(login mail.Login) (int64, error) {
	o, err := GetOverflow(r.R, login)
	return o.Returned, err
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
func (o *Overflow) IsEmpty() bool {
	return len(o.Paused) == 0 && o.NotKeptQuota == 0 && o.Returned == 0
}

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

// PauseIfOver pauses a forward if its returned message has raised the usage above the quota. It reports whether that
// stops an active forward.
func (o *Overflow) PauseIfOver(forward mail.Address, used, limit int64) bool {
	if used <= limit {
		return false
	}
	o.Update(used, limit)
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
