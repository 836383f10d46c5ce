package learned

import (
	"net/netip"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Greylisting defers the first message from an unknown server, because most spam software does not retry.
const (
	GreylistDelay = 5 * time.Minute

	// GreylistRetryWindow is the time within which a sender must retry; a later attempt starts over. It exceeds a
	// day, so that a daily report that is never retried passes on the second day.
	GreylistRetryWindow = 25 * time.Hour

	GreylistTTL = 60 * 24 * time.Hour // idle time after which a passed sender expires

	greylistRefreshInterval = 24 * time.Hour // resolution of GreylistEntry.LastSeen, to avoid a write per message
)

// SenderKey identifies a sender for greylisting. It is the SPF-authenticated domain if there is one, because large
// senders retry from other addresses. Otherwise it is the client's network, such as "192.0.2.0/24".
type SenderKey string

// SenderKeyOf returns the key for a client. spfDomain is the sender's domain if SPF passed, and empty otherwise.
func SenderKeyOf(spfDomain mail.Domain, client netip.Addr) SenderKey {
	if spfDomain != "" {
		return SenderKey(spfDomain)
	}
	return SenderKey(mail.Network(client).String())
}

func (k SenderKey) isDomain() bool { return !strings.Contains(string(k), "/") }

// GreylistEntry is the greylisting state of one sender.
type GreylistEntry struct {
	FirstSeen mail.Time `cbor:"1,keyasint,omitempty"` // first attempt; 0 if the sender is unknown
	LastSeen  mail.Time `cbor:"2,keyasint,omitempty"` // accurate to one day
	PassedAt  mail.Time `cbor:"3,keyasint,omitempty"` // 0 if the sender has not passed yet
}

// Expiry returns the time at which the entry expires.
func (e GreylistEntry) Expiry() mail.Time {
	if e.PassedAt != 0 {
		return max(e.LastSeen, e.PassedAt).Add(GreylistTTL)
	}
	return e.FirstSeen.Add(GreylistRetryWindow)
}

// Merge combines two nodes' entries for the same sender. The order does not matter.
func (e GreylistEntry) Merge(o GreylistEntry) GreylistEntry {
	switch {
	case e.FirstSeen == 0 || o.FirstSeen >= e.Expiry():
		return o
	case o.FirstSeen == 0 || e.FirstSeen >= o.Expiry():
		return e
	}
	return GreylistEntry{FirstSeen: min(e.FirstSeen, o.FirstSeen), LastSeen: max(e.LastSeen, o.LastSeen), PassedAt: max(e.PassedAt, o.PassedAt)}
}

// GreylistResult is the greylisting decision for one attempt.
type GreylistResult struct {
	Pass    bool
	RetryAt mail.Time     // if Pass is false, the earliest time at which a retry passes
	Entry   GreylistEntry // the entry after this attempt
	Changed bool          // Entry should be stored
}

// Greylist decides whether an attempt by the sender with entry e passes.
func Greylist(now mail.Time, e GreylistEntry) GreylistResult {
	if e.FirstSeen == 0 || now >= e.Expiry() {
		return GreylistResult{RetryAt: now.Add(GreylistDelay), Entry: GreylistEntry{FirstSeen: now, LastSeen: now}, Changed: true}
	}
	e.FirstSeen = min(e.FirstSeen, now) // it may have been set by a clock that was ahead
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

// GreylistEntry returns a sender's entry for an account. A sender domain that has passed for any account passes for
// all, because even its first message to an account may carry a short-lived login code.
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

// GreylistUpdate carries a sender's updated greylist entry.
type GreylistUpdate struct {
	Login  mail.Login    `cbor:"1,keyasint"` // the recipient's account
	Sender SenderKey     `cbor:"2,keyasint"`
	Entry  GreylistEntry `cbor:"3,keyasint"`
}

// Owner returns the login under which the entry is stored. It is empty, meaning all accounts, for a sender domain
// that has passed.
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
