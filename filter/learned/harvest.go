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
	HarvestWindow           = time.Hour
	HarvestNetworkThreshold = 10 // unknown recipients within the window, tried by one network: too many from there on,
	HarvestDomainThreshold  = 50 // or tried at one domain by anybody,
	HarvestKnownRatio       = 2  // if there is more than one unknown for so many known ones
)

// HarvestCounter counts recipients that were tried, in a window and the one before it.
type HarvestCounter struct {
	WindowStart mail.Time `cbor:"1,keyasint"`
	Known       uint32    `cbor:"2,keyasint,omitempty"`
	Unknown     uint32    `cbor:"3,keyasint,omitempty"`
	PrevKnown   uint32    `cbor:"4,keyasint,omitempty"`
	PrevUnknown uint32    `cbor:"5,keyasint,omitempty"`
}

// advance is t in the window of a moment.
func (c HarvestCounter) advance(now mail.Time) HarvestCounter {
	switch age := now.Sub(c.WindowStart); {
	case c.WindowStart == 0 || age >= 2*HarvestWindow:
		return HarvestCounter{WindowStart: now}
	case age >= HarvestWindow:
		return HarvestCounter{WindowStart: c.WindowStart.Add(HarvestWindow), PrevKnown: c.Known, PrevUnknown: c.Unknown}
	}
	return c
}

// Add adds what was tried at a moment.
func (c HarvestCounter) Add(now mail.Time, known, unknown uint32) HarvestCounter {
	c = c.advance(now)
	c.Known, c.Unknown = saturatingAdd(c.Known, known), saturatingAdd(c.Unknown, unknown)
	return c
}

// saturatingAdd stays at the greatest number.
func saturatingAdd(a, b uint32) uint32 {
	if a+b < a {
		return ^uint32(0)
	}
	return a + b
}

// Exceeds reports whether a network (least is HarvestNetworkThreshold) or all who write to a domain
// (HarvestDomainThreshold) try too many unknown recipients. Of the window before counts the part that
// is less than HarvestWindow ago.
func (c HarvestCounter) Exceeds(now mail.Time, threshold int64) bool {
	c = c.advance(now)
	overlap := min(max(0, int64(HarvestWindow-now.Sub(c.WindowStart))), int64(HarvestWindow)) / int64(time.Second)
	prorate := func(n uint32) int64 { return int64(n) * overlap / int64(HarvestWindow/time.Second) }
	unknown := int64(c.Unknown) + prorate(c.PrevUnknown)
	return unknown >= threshold && unknown*HarvestKnownRatio > int64(c.Known)+prorate(c.PrevKnown)
}

func (c HarvestCounter) expiry() mail.Time { return c.WindowStart.Add(2 * HarvestWindow) }

// NetworkHarvest is what a client's network has tried.
func (r Reader) NetworkHarvest(network netip.Prefix) (HarvestCounter, error) {
	c, _, err := getLenient[HarvestCounter](r.R, recordKey(sharedLogin, kindHarvest, network.String()))
	return c, err
}

// DomainHarvest is what was tried at a domain.
func (r Reader) DomainHarvest(login mail.Login, domain mail.Domain) (HarvestCounter, error) {
	c, _, err := getLenient[HarvestCounter](r.R, recordKey(login, kindHarvest, string(domain)))
	return c, err
}

// HarvestUpdate is how many recipients were tried, by a network or at a domain of an account.
type HarvestUpdate struct {
	Login   mail.Login `cbor:"1,keyasint,omitempty"` // empty: Of is a network
	Key     string     `cbor:"2,keyasint"`
	Known   uint32     `cbor:"3,keyasint,omitempty"`
	Unknown uint32     `cbor:"4,keyasint,omitempty"`
}

func (w *writer) updateHarvest(u HarvestUpdate) error {
	key := recordKey(u.Login, kindHarvest, u.Key)
	old, exists, err := getLenient[HarvestCounter](w.tx, key)
	if err != nil {
		return err
	}
	return w.put(key, kindHarvest, exists, kv.Encode(old.Add(w.now, u.Known, u.Unknown)))
}
