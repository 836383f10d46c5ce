package registration

import (
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// ParseAddress parses the IP address of one server, as people enter it. It also accepts an address literal in
// brackets, and a prefix that holds a single address. Errors are mail.Invalid.
func ParseAddress(text string) (netip.Addr, error) {
	invalid := func(format string, args ...any) (netip.Addr, error) {
		return netip.Addr{}, mail.Failf(mail.Invalid, format, args...)
	}
	text = strings.TrimSpace(text)
	if p, err := netip.ParseAddrPort(text); err == nil {
		return invalid("%q includes a port; use only the address: %s", text, p.Addr())
	}
	a, err := netip.ParseAddr(strings.TrimPrefix(strings.Trim(text, "[]"), "IPv6:"))
	if p, prefixErr := netip.ParsePrefix(text); prefixErr == nil {
		if !p.IsSingleIP() {
			return invalid("%q is a network; add each server's IP address, or use a sending account", text)
		}
		a, err = p.Addr(), nil
	}
	if err != nil {
		return invalid("%q is not an IP address; enter one such as 192.0.2.10, or use a sending account if the address changes", text)
	}
	if _, err := relay.ServerNameForAddr(a); err != nil {
		return invalid("%v", err)
	}
	return a.Unmap(), nil
}

// sharedAddressSpace is used behind carrier-grade NAT (RFC 6598).
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// CanVerify reports whether a code from an address shows who controls it. A private address may be that of a proxy
// or NAT gateway in front of the relay, and registering that would let all its clients relay.
func CanVerify(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedAddressSpace.Contains(a)
}

// owners looks an address up among all fixed addresses, relay networks and registered servers. It reports whether
// it is the account's own, and returns another account that has it, or "".
func (e *editor) owners(a netip.Addr) (own bool, other mail.Login, err error) {
	dir := directory.Reader{R: e.tx, Servers: relay.Reader{R: e.tx}}
	fixed := directory.AddressClaim(e.account.Login, directory.FixedAddress, a)
	claims, err := dir.Claims(fixed.Range, directory.FixedAddress, directory.RelayNetwork, directory.SendingServer)
	for _, c := range claims {
		switch {
		case c.Reserved: // the import of the moving account checks again
		case c.Login == e.account.Login:
			own = true
		case c.Kind != directory.RelayNetwork || claims[0] != fixed: // a fixed address may lie in the provider's network
			other = c.Login
		}
	}
	return own, other, err
}

// checkAddress reports whether the provider has assigned an address to the account. It returns mail.Exists, without
// naming the owner, for an address of another account or of the provider. The zero address passes.
func (e *editor) checkAddress(a netip.Addr, reserved bool) (own bool, err error) {
	if !a.IsValid() {
		return false, nil
	}
	own, other, err := e.owners(a)
	if err == nil && (other != "" || !own && (reserved || !a.IsGlobalUnicast())) {
		err = mail.Failf(mail.Exists, "address %s is not available; if it is your server's public address, contact your provider", a)
	}
	return own, err
}

// checkUnrestricted returns mail.Conflict if the account is disabled, or any of its senders, even a removed one, is
// rate-limited or blocked for abuse. A new server would start with a clean reputation.
func (e *editor) checkUnrestricted() error {
	login := e.account.Login
	restricted := func(format string, args ...any) error {
		return mail.Fail(mail.Conflict, "no servers can be added while "+fmt.Sprintf(format, args...)+"; contact your provider")
	}
	if e.account.Inactive != "" {
		return restricted("account %s is disabled", login)
	}
	var err error
	for rep := range (relay.Reader{R: e.tx}).Reputations(login, &err) {
		if status := rep.StatusAt(e.now); status != relay.Safe {
			return restricted("%s is rated %s", rep.Client, status)
		}
	}
	if err != nil {
		return err
	}
	cases, err := port25.Reader{R: e.tx}.Record(login)
	if err != nil {
		return err
	}
	for i := range cases.Cases {
		if c := &cases.Cases[i]; cases.Blocks(c).Relay {
			return restricted("abuse case %d is open", c.Number)
		}
	}
	return nil
}

// checkCapacity returns mail.Limit if the account has its maximum number of servers.
func (e *editor) checkCapacity(maxServers int) (err error) {
	n := 0
	for range (relay.Reader{R: e.tx}).Servers(e.account.Login, &err) {
		n++
	}
	if limit := min(maxServers, relay.MaxServers); err == nil && n >= limit {
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d servers and sending accounts; remove one first", e.account.Login, limit)
	}
	return err
}
