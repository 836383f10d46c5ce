package learned

import (
	"net/netip"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A directory harvest attack is detected by the share of unknown recipients. During an attack, known recipients are
// accepted. Nonexistent and unverified ones are deferred alike, because any difference would reveal which exist.
const (
	HarvestWindow           = time.Hour
	HarvestNetworkThreshold = 10 // minimum unknown recipients per window from one network
	HarvestDomainThreshold  = 50 // minimum unknown recipients per window at one domain, from all clients
	HarvestKnownRatio       = 2  // in addition, there must be more than one unknown per this many known
)

// HarvestCounter counts known and unknown recipients in the current and the previous window.
type HarvestCounter struct {
	WindowStart mail.Time `cbor:"1,keyasint"`
	Known       uint32    `cbor:"2,keyasint,omitempty"`
	Unknown     uint32    `cbor:"3,keyasint,omitempty"`
	PrevKnown   uint32    `cbor:"4,keyasint,omitempty"`
	PrevUnknown uint32    `cbor:"5,keyasint,omitempty"`
}

// advance returns c shifted to the window that contains now.
func (c HarvestCounter) advance(now mail.Time) HarvestCounter {
	switch age := now.Sub(c.WindowStart); {
	case c.WindowStart == 0 || age >= 2*HarvestWindow:
		return HarvestCounter{WindowStart: now}
	case age >= HarvestWindow:
		return HarvestCounter{WindowStart: c.WindowStart.Add(HarvestWindow), PrevKnown: c.Known, PrevUnknown: c.Unknown}
	}
	return c
}

// Add returns c with the given recipients counted at now.
func (c HarvestCounter) Add(now mail.Time, known, unknown uint32) HarvestCounter {
	c = c.advance(now)
	c.Known, c.Unknown = saturatingAdd(c.Known, known), saturatingAdd(c.Unknown, unknown)
	return c
}

// saturatingAdd returns a+b, or the maximum value on overflow.
func saturatingAdd(a, b uint32) uint32 {
	if a+b < a {
		return ^uint32(0)
	}
	return a + b
}

// Exceeds reports whether the counts indicate a harvest attack. threshold is HarvestNetworkThreshold or
// HarvestDomainThreshold. The previous window is prorated by its overlap with the last HarvestWindow.
func (c HarvestCounter) Exceeds(now mail.Time, threshold int64) bool {
	c = c.advance(now)
	overlap := min(max(0, int64(HarvestWindow-now.Sub(c.WindowStart))), int64(HarvestWindow)) / int64(time.Second)
	prorate := func(n uint32) int64 { return int64(n) * overlap / int64(HarvestWindow/time.Second) }
	unknown := int64(c.Unknown) + prorate(c.PrevUnknown)
	return unknown >= threshold && unknown*HarvestKnownRatio > int64(c.Known)+prorate(c.PrevKnown)
}

func (c HarvestCounter) expiry() mail.Time { return c.WindowStart.Add(2 * HarvestWindow) }

// NetworkHarvest returns the harvest counter of a client network.
func (r Reader) NetworkHarvest(network netip.Prefix) (HarvestCounter, error) {
	c, _, err := getLenient[HarvestCounter](r.R, recordKey(sharedLogin, kindHarvest, network.String()))
	return c, err
}

// DomainHarvest returns the harvest counter of an account's domain.
func (r Reader) DomainHarvest(login mail.Login, domain mail.Domain) (HarvestCounter, error) {
	c, _, err := getLenient[HarvestCounter](r.R, recordKey(login, kindHarvest, string(domain)))
	return c, err
}

// HarvestUpdate adds recipient counts to the counter of a client network or of an account's domain.
type HarvestUpdate struct {
	Login   mail.Login `cbor:"1,keyasint,omitempty"` // empty if Key is a network rather than a domain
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
