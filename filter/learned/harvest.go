package learned

import (
	"net/netip"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Who tries names until some exist is stopped by the share of those that do not. In the
// meantime recipients that are known pass, and all others, unknown and never asked for alike,
// are told "later": a difference would say what he wants to know.
const (
	HarvestWindow  = time.Hour
	HarvestNetwork = 10 // unknown recipients within the window, tried by one network: too many from there on,
	HarvestDomain  = 50 // or tried at one domain by anybody,
	HarvestShare   = 2  // if there is more than one unknown for so many known ones
)

// Tried counts recipients that were tried, in a window and the one before it.
type Tried struct {
	Began         mail.Time `cbor:"1,keyasint"`
	Known         uint32    `cbor:"2,keyasint,omitempty"`
	Unknown       uint32    `cbor:"3,keyasint,omitempty"`
	KnownBefore   uint32    `cbor:"4,keyasint,omitempty"`
	UnknownBefore uint32    `cbor:"5,keyasint,omitempty"`
}

// at is t in the window of a moment.
func (t Tried) at(now mail.Time) Tried {
	switch ago := now.Sub(t.Began); {
	case t.Began == 0 || ago >= 2*HarvestWindow:
		return Tried{Began: now}
	case ago >= HarvestWindow:
		return Tried{Began: t.Began.Add(HarvestWindow), KnownBefore: t.Known, UnknownBefore: t.Unknown}
	}
	return t
}

// With adds what was tried at a moment.
func (t Tried) With(now mail.Time, known, unknown uint32) Tried {
	t = t.at(now)
	t.Known, t.Unknown = addUp(t.Known, known), addUp(t.Unknown, unknown)
	return t
}

// addUp stays at the greatest number.
func addUp(a, b uint32) uint32 {
	if a+b < a {
		return ^uint32(0)
	}
	return a + b
}

// TooMany reports whether a network (least is HarvestNetwork) or all who write to a domain
// (HarvestDomain) try too many unknown recipients. Of the window before counts the part that
// is less than HarvestWindow ago.
func (t Tried) TooMany(now mail.Time, least int64) bool {
	t = t.at(now)
	left := min(max(0, int64(HarvestWindow-now.Sub(t.Began))), int64(HarvestWindow)) / int64(time.Second)
	part := func(n uint32) int64 { return int64(n) * left / int64(HarvestWindow/time.Second) }
	unknown := int64(t.Unknown) + part(t.UnknownBefore)
	return unknown >= least && unknown*HarvestShare > int64(t.Known)+part(t.KnownBefore)
}

func (t Tried) until() mail.Time { return t.Began.Add(2 * HarvestWindow) }

// TriedBy is what a client's network has tried.
func (r Reader) TriedBy(network netip.Prefix) (Tried, error) {
	t, _, err := hint[Tried](r.R, keyOf(shared, triedRow, network.String()))
	return t, err
}

// TriedAt is what was tried at a domain.
func (r Reader) TriedAt(login mail.Login, domain mail.Domain) (Tried, error) {
	t, _, err := hint[Tried](r.R, keyOf(login, triedRow, string(domain)))
	return t, err
}

// Tries is how many recipients were tried, by a network or at a domain of an account.
type Tries struct {
	Login   mail.Login `cbor:"1,keyasint,omitempty"` // empty: Of is a network
	Of      string     `cbor:"2,keyasint"`
	Known   uint32     `cbor:"3,keyasint,omitempty"`
	Unknown uint32     `cbor:"4,keyasint,omitempty"`
}

func (b *book) tries(t Tries) error {
	key := keyOf(t.Login, triedRow, t.Of)
	was, there, err := hint[Tried](b.tx, key)
	if err != nil {
		return err
	}
	return b.put(key, triedRow, there, kv.Encode(was.With(b.now, t.Known, t.Unknown)))
}
