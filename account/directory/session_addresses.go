package directory

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file tracks which accounts have been online at an address, so that neither a stale dynamic DNS name nor an
// outdated fixed address gives an account's mail to the address's next user.

// Limits of the address history. It has no time limit, because a DNS name stays stale while its customer is offline.
const (
	MaxPastAddresses = 32   // addresses remembered per account; the least recently used is dropped first
	maxAddressUsers  = 1000 // accounts that IsReassigned and Occupant compare
)

// addressUse is an account's latest period at a session address.
type addressUse struct {
	From mail.Time `cbor:"1,keyasint"` // when a session got the address
	Seen mail.Time `cbor:"2,keyasint"` // the latest event of a session with the address

	login mail.Login
}

var addressUseTable = kv.Table[addressUse]{Prefix: addressUsePrefix, DecodeError: damagedRecord}

func addressUsesOf(a netip.Addr) []byte { return append(a.AppendTo([]byte(addressUsePrefix)), 0) }

func addressUseKey(a netip.Addr, login mail.Login) []byte { return append(addressUsesOf(a), login...) }

// recordAddress records that a session of the account had an address at the given time. isNew reports whether the
// session has just got it.
func (p *Presence) recordAddress(tx kv.Tx, a netip.Addr, at mail.Time, isNew bool) error {
	key := addressUseKey(a, p.Login)
	use, err := addressUseTable.Get(tx, key)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if use != nil && isNew && at > use.Seen {
		// A reconnect continues the period, which may show that the address is shared, unless it was reassigned.
		others, err := Reader{R: tx}.otherUses(p.Login, a)
		if err != nil {
			return err
		}
		if len(others) > 0 && others[len(others)-1].From >= use.Seen {
			use = nil
		}
	}
	if use == nil {
		use = &addressUse{From: at}
	}
	use.Seen = max(use.Seen, at)
	p.PastAddresses = append(slices.DeleteFunc(p.PastAddresses, func(b netip.Addr) bool { return b == a }), a)
	if err := p.forgetAddresses(tx, MaxPastAddresses); err != nil {
		return err
	}
	return tx.Set(key, kv.Encode(use))
}

// forgetAddresses drops all but the keep most recently used addresses.
func (p *Presence) forgetAddresses(tx kv.Tx, keep int) error {
	for ; len(p.PastAddresses) > keep; p.PastAddresses = p.PastAddresses[1:] {
		if err := tx.Delete(addressUseKey(p.PastAddresses[0], p.Login)); err != nil {
			return err
		}
	}
	return nil
}

// CurrentAddresses returns the addresses at which the customer may be online: IPv4 before IPv6, and otherwise the
// newest first. If the last session has only timed out, it returns that session's address, because an always-on line
// may produce no events for months. selfReported is set if the customer reported one of the addresses.
func (p *Presence) CurrentAddresses() (addrs []netip.Addr, selfReported bool) {
	_, timedOut := p.TimedOutSession()
	for _, s := range slices.Backward(p.Sessions) {
		if (s.IsOnline() || timedOut && s.TimedOut) && s.Address.IsValid() && !slices.Contains(addrs, s.Address) {
			addrs, selfReported = append(addrs, s.Address), selfReported || s.SelfReported
		}
	}
	slices.SortStableFunc(addrs, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
	return addrs, selfReported
}

// isOnlineAt reports whether a session is online at an address. It disregards a session whose Stop was probably
// lost: one that has had no event since the customer logged in with another address.
func (p *Presence) isOnlineAt(a netip.Addr) bool {
	return slices.ContainsFunc(p.Sessions, func(s Session) bool {
		return s.IsOnline() && s.Address == a && !slices.ContainsFunc(p.Sessions, func(next Session) bool {
			return next.Started > s.LastSeen && next.Address.BitLen() == a.BitLen() && next.Address != a
		})
	})
}

// IsReassigned reports whether a former address of an account has since been given to another account. A fixed address
// counts only if it was the account's fixed address too, and a session address not if accounts have used it at the same
// time. After a lost Stop, the account seems to have the address until its next login or until the session expires.
// now and lifetime are as for Presence.
func (r Reader) IsReassigned(login mail.Login, a netip.Addr, now mail.Time, lifetime time.Duration) (bool, error) {
	a = a.Unmap()
	switch owner, err := r.ByAddress(a); {
	case err != nil || owner == login:
		return false, err
	case owner != "":
		former, err := r.formerFixedAddresses(login)
		return slices.Contains(former, a), err
	}
	own, err := addressUseTable.Get(r.R, addressUseKey(a, login))
	if own == nil {
		return false, mail.IgnoreUndecodable(err)
	}
	if p, err := r.Presence(login, now, lifetime); err != nil || p.isOnlineAt(a) {
		return false, mail.IgnoreUndecodable(err)
	}
	others, err := r.otherUses(login, a)
	if err != nil || !slices.ContainsFunc(others, func(u addressUse) bool { return u.From >= own.Seen }) {
		return false, err
	}
	online, busyUntil := 0, mail.Time(0)
	for _, u := range others {
		p, err := r.Presence(u.login, now, lifetime)
		if mail.IgnoreUndecodable(err) != nil {
			return false, err
		}
		until := u.Seen
		if p.isOnlineAt(a) {
			online, until = online+1, now
		}
		// A brief overlap of two other accounts is more likely a late Stop than a shared address.
		if online > 1 || u.From < own.Seen && own.From < until || min(busyUntil, u.Seen).Sub(u.From) > ReconnectGrace {
			return false, nil
		}
		busyUntil = max(busyUntil, u.Seen)
	}
	return true, nil
}

// Occupant returns the account with the newest live session at a fixed address, if the address's owner has none
// there. The address must then not be used for login. The result is "" for any other address, and if the occupant is
// login itself. now and lifetime are as for Presence.
func (r Reader) Occupant(login mail.Login, a netip.Addr, now mail.Time, lifetime time.Duration) (mail.Login, error) {
	a = a.WithZone("").Unmap()
	owner, err := r.ByAddress(a)
	if err != nil || owner == "" {
		return "", err
	}
	newest, err := r.newestOtherSession(owner, a, now, lifetime)
	if err != nil {
		return "", err
	}
	if newest == nil || newest.login == login {
		return "", nil
	}
	own, err := addressUseTable.Get(r.R, addressUseKey(a, owner))
	if mail.IgnoreUndecodable(err) != nil {
		return "", err
	}
	switch {
	case own == nil:
		return newest.login, nil
	case own.From > newest.Seen: // the owner has logged in there since, so the other session's Stop was lost
		return "", nil
	case own.Seen < newest.From && newest.Seen.Sub(newest.From) > ReconnectGrace:
		// Only the other session gets Interim-Updates, so the owner's has ended even if its Stop was lost.
		return newest.login, nil
	}
	p, err := r.reportedPresence(owner, now, lifetime)
	if err != nil {
		return "", err
	}
	if p.isOnlineAt(a) {
		return "", nil
	}
	return newest.login, nil
}

// newestOtherSession returns the period of the newest live session at an address that is not the owner's, or nil.
func (r Reader) newestOtherSession(owner mail.Login, a netip.Addr, now mail.Time, lifetime time.Duration) (*addressUse, error) {
	others, err := r.otherUses(owner, a)
	if err != nil {
		return nil, err
	}
	for _, u := range slices.Backward(others) {
		if lifetime > 0 && u.Seen.Add(lifetime) <= now { // its sessions there have timed out
			continue
		}
		// A later login elsewhere may be a second line. If it means that a Stop was lost, mail is only delayed.
		p, err := r.reportedPresence(u.login, now, lifetime)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(p.Sessions, func(s Session) bool { return s.IsOnline() && s.Address == a }) {
			return &u, nil
		}
	}
	return nil, nil
}

// reportedPresence returns an account's sessions according to the access network. Customers can report any address for
// themselves, so their own sessions are omitted.
func (r Reader) reportedPresence(login mail.Login, now mail.Time, lifetime time.Duration) (Presence, error) {
	p, err := r.Presence(login, now, lifetime)
	p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool { return s.SelfReported })
	return p, mail.IgnoreUndecodable(err)
}

// otherUses returns the periods of the accounts other than login at an address, in order of their start.
func (r Reader) otherUses(login mail.Login, a netip.Addr) (uses []addressUse, err error) {
	prefix := addressUsesOf(a)
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if u, derr := addressUseTable.Decode(k, v); derr == nil && string(k[len(prefix):]) != string(login) {
			u.login = mail.Login(k[len(prefix):])
			if uses = append(uses, *u); len(uses) == maxAddressUsers {
				break
			}
		}
	}
	slices.SortStableFunc(uses, func(a, b addressUse) int { return cmp.Compare(a.From, b.From) })
	return uses, err
}

// HasLeft reports whether the customer has logged out, or had an address only in a former session. Another machine
// may then answer in place of their server.
func (p *Presence) HasLeft(a netip.Addr) bool {
	if !p.Online {
		_, timedOut := p.TimedOutSession() // an always-on line may produce no events
		return p.LastEvent != 0 && !timedOut
	}
	current, _ := p.CurrentAddresses()
	return len(current) > 0 && slices.Contains(p.PastAddresses, a) && !p.isOnlineAt(a)
}
