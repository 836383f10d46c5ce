package smtpclient

import (
	"errors"
	"fmt"
	"net/netip"

	"bsmtpd/mail"
)

// The errors for a route that depends on a dynamic address.
var (
	ErrNoSession  = errors.New("the route uses the address of the customer's current session, and no session with an IP address is online")
	ErrReassigned = errors.New("the customer's former address, which another customer has since received; the dynamic DNS record is stale")
)

// Lines reports the addresses that the access network has assigned to customers.
type Lines interface {
	// SessionAddrs returns the addresses of an account's current sessions. selfReported is set if the customer chose
	// one of them.
	SessionAddrs(mail.Login) (addrs []netip.Addr, selfReported bool, err error)
	// IsReassigned reports whether an account's former session address has since been given to another account.
	IsReassigned(mail.Login, netip.Addr) (bool, error)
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

// DropReassigned returns the addresses of the target's host name without those at which mail would reach another
// customer. It returns ErrReassigned if none is left. lines may be nil.
func (t Target) DropReassigned(lines Lines, addrs []netip.Addr) (kept []netip.Addr, err error) {
	if lines == nil || t.Account == "" || !t.TrustsDNS {
		return addrs, nil
	}
	for _, a := range addrs {
		reassigned, err := lines.IsReassigned(t.Account, a)
		if err != nil {
			return nil, fmt.Errorf("cannot currently check who has address %s: %w", a, err)
		}
		if !reassigned {
			kept = append(kept, a)
		}
	}
	if len(kept) == 0 && len(addrs) > 0 {
		return nil, fmt.Errorf("%s is %w", addrs[0].Unmap(), ErrReassigned)
	}
	return kept, nil
}
