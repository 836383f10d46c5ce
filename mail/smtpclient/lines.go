package smtpclient

import (
	"errors"
	"fmt"
	"net/netip"

	"bsmtpd/mail"
)

// The errors for a route whose address is unknown, or is not the customer's now.
var (
	ErrNoSession  = errors.New("the route uses the address of the customer's current session, and no session with an IP address is online")
	ErrReassigned = errors.New("the customer's former address, which another customer has since received; the dynamic DNS record is stale")
	ErrOccupied   = errors.New("a fixed address at which another customer is online")
	ErrStaleRoute = errors.New("the account's former fixed address; mail waits until the route is changed")
)

// Lines reports the addresses that the access network has assigned to customers.
type Lines interface {
	// SessionAddrs returns the addresses of an account's current sessions. selfReported is set if the customer chose
	// one of them.
	SessionAddrs(mail.Login) (addrs []netip.Addr, selfReported bool, err error)
	// IsReassigned reports whether an account's former address has since been given to another account.
	IsReassigned(mail.Login, netip.Addr) (bool, error)
	// IsOccupied reports whether another account is online at a fixed address in place of its owner.
	IsOccupied(mail.Login, netip.Addr) (bool, error)
	// HasLeft reports whether a customer is known to be offline, or had the address only in a former session.
	HasLeft(mail.Login, netip.Addr) bool
}

// SessionAddrs returns the addresses of a target with Session set. It returns ErrNoSession if there are none. lines
// may be nil.
func (t Target) SessionAddrs(lines Lines) (addrs []netip.Addr, selfReported bool, err error) {
	if lines != nil && t.Account != "" {
		addrs, selfReported, err = lines.SessionAddrs(t.Account)
	}
	if err == nil && len(addrs) == 0 {
		err = ErrNoSession
	}
	return addrs, selfReported, err
}

// DropReassigned returns the addresses of the target's host without those at which mail could reach another customer.
// If none is left, it returns ErrReassigned, ErrOccupied or ErrStaleRoute. lines may be nil.
func (t Target) DropReassigned(lines Lines, addrs []netip.Addr) (kept []netip.Addr, err error) {
	if t.Stale {
		return nil, fmt.Errorf("%s is %w", t.Hosts[0], ErrStaleRoute)
	}
	if lines == nil || t.Account == "" || t.Session {
		return addrs, nil
	}
	var refusal error
	for _, a := range addrs {
		cause := ErrOccupied
		isOthers, err := lines.IsOccupied(t.Account, a)
		if err == nil && !isOthers && t.TrustsDNS {
			cause = ErrReassigned
			isOthers, err = lines.IsReassigned(t.Account, a)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("cannot currently check who has address %s: %w", a, err)
		case !isOthers:
			kept = append(kept, a)
		case refusal == nil:
			refusal = fmt.Errorf("%s is %w", a.Unmap(), cause)
		}
	}
	if len(kept) == 0 {
		return nil, refusal
	}
	return kept, nil
}
