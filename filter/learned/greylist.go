package learned

import (
	"net/netip"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The greylist delays the first mail of a server that nobody here knows: most programs that
// send unwanted mail do not try again.
const (
	GreylistDelay = 5 * time.Minute

	// GreylistRetryWindow is how long somebody may take to try again; a later attempt is a first one.
	// A report that is sent once a day, and not again, passes on the second day.
	GreylistRetryWindow = 25 * time.Hour

	GreylistTTL = 60 * 24 * time.Hour // without mail, for who has passed

	greylistRefreshInterval = 24 * time.Hour // Met.Last may be that old: each mail would be a row otherwise
)

// SenderKey sends: the domain that SPF authorises, for large senders try again from another address
// or else the client's network, as 192.0.2.0/24.
type SenderKey string

// SenderKeyOf names a client. authorised is the sender's domain where SPF passes, and else empty.
func SenderKeyOf(spfDomain mail.Domain, client netip.Addr) SenderKey {
	if spfDomain != "" {
		return SenderKey(spfDomain)
	}
	return SenderKey(Network(client).String())
}

func (k SenderKey) isDomain() bool { return !strings.Contains(string(k), "/") }

// Network is the /24 or /64 that a client belongs to.
func Network(client netip.Addr) netip.Prefix {
	client = client.Unmap().WithZone("")
	bits := 64
	if client.Is4() {
		bits = 24
	}
	p, _ := client.Prefix(bits) // of no address: none
	return p
}

// GreylistEntry is what is remembered of a sender.
type GreylistEntry struct {
	FirstSeen mail.Time `cbor:"1,keyasint,omitempty"` // his first attempt; 0: nobody has met him
	LastSeen  mail.Time `cbor:"2,keyasint,omitempty"` // exact to a day
	PassedAt  mail.Time `cbor:"3,keyasint,omitempty"` // 0: not yet
}

// Expiry is when he is forgotten.
func (e GreylistEntry) Expiry() mail.Time {
	if e.PassedAt != 0 {
		return max(e.LastSeen, e.PassedAt).Add(GreylistTTL)
	}
	return e.FirstSeen.Add(GreylistRetryWindow)
}

// Merge joins what two nodes know of one sender, in whichever order.
func (e GreylistEntry) Merge(o GreylistEntry) GreylistEntry {
	switch {
	case e.FirstSeen == 0 || o.FirstSeen >= e.Expiry():
		return o
	case o.FirstSeen == 0 || e.FirstSeen >= o.Expiry():
		return e
	}
	return GreylistEntry{FirstSeen: min(e.FirstSeen, o.FirstSeen), LastSeen: max(e.LastSeen, o.LastSeen), PassedAt: max(e.PassedAt, o.PassedAt)}
}

// GreylistResult is what a sender is told.
type GreylistResult struct {
	Pass    bool
	RetryAt mail.Time     // if not: from when on he passes
	Entry   GreylistEntry // since this attempt
	Changed bool          // Met is worth remembering
}

// Greylist decides about an attempt of a sender.
func Greylist(now mail.Time, e GreylistEntry) GreylistResult {
	if e.FirstSeen == 0 || now >= e.Expiry() {
		return GreylistResult{RetryAt: now.Add(GreylistDelay), Entry: GreylistEntry{FirstSeen: now, LastSeen: now}, Changed: true}
	}
	e.FirstSeen = min(e.FirstSeen, now) // by a clock that was ahead
	res := GreylistResult{RetryAt: e.FirstSeen.Add(GreylistDelay)}
	res.Changed = now.Sub(e.LastSeen) >= greylistRefreshInterval
	e.LastSeen = max(e.LastSeen, now)
	if e.PassedAt == 0 && now >= res.RetryAt {
		e.PassedAt, res.Changed = now, true
	}
	if res.Entry = e; e.PassedAt != 0 {
		res.Pass, res.RetryAt = true, 0
	}
	return res
}

// GreylistEntry is what is known of a sender of mail for an account. A domain that has passed on any of
// our domains is known to all: the first mail of the day may bring a code that soon expires.
func (r Reader) GreylistEntry(login mail.Login, sender SenderKey, now mail.Time) (GreylistEntry, error) {
	if sender.isDomain() {
		e, _, err := getLenient[GreylistEntry](r.R, recordKey(sharedLogin, kindGreylist, string(sender)))
		if err != nil || e.FirstSeen != 0 && now < e.Expiry() {
			return e, err
		}
	}
	e, _, err := getLenient[GreylistEntry](r.R, recordKey(login, kindGreylist, string(sender)))
	return e, err
}

// GreylistUpdate is a sender's, and what is known of him since.
type GreylistUpdate struct {
	Login  mail.Login    `cbor:"1,keyasint"` // whose mail it is
	Sender SenderKey     `cbor:"2,keyasint"`
	Entry  GreylistEntry `cbor:"3,keyasint"`
}

// Owner is whose knowledge it is: everybody's, which is the empty login, of a domain that has passed.
func (u GreylistUpdate) Owner() mail.Login {
	if u.Entry.PassedAt != 0 && u.Sender.isDomain() {
		return sharedLogin
	}
	return u.Login
}

func (w *writer) updateGreylist(u GreylistUpdate) error {
	key := recordKey(u.Owner(), kindGreylist, string(u.Sender))
	old, exists, err := getLenient[GreylistEntry](w.tx, key)
	if err != nil {
		return err
	}
	return w.put(key, kindGreylist, exists, kv.Encode(old.Merge(u.Entry)))
}
