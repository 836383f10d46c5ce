package directory

import (
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file lets accounts exchange names that only one account can have; see PutAccounts.Exchange.

// MaxExchange limits the accounts in one exchange.
const MaxExchange = 10_000

// UniqueNames describes the addresses, relay networks, aliases and RADIUS names of an account, as in "alias sales".
func (a *Account) UniqueNames() (names []string) {
	a.WithoutNames(func(name string) bool {
		names = append(names, name)
		return true // saves copying the lists
	})
	return names
}

// WithoutNames returns a copy of the account without those of its UniqueNames that match.
func (a *Account) WithoutNames(matches func(name string) bool) Account {
	out := *a
	out.Addresses = without(a.Addresses, func(ip netip.Addr) bool { return matches("address " + ip.String()) })
	out.Aliases = without(a.Aliases, func(alias string) bool { return matches("alias " + alias) })
	out.MailAddresses = without(a.MailAddresses, func(address mail.Address) bool { return matches("address " + string(address)) })
	out.RADIUSNames = without(a.RADIUSNames, func(name string) bool { return matches("RADIUS name " + name) })
	out.RelayNetworks = without(a.RelayNetworks, func(n netip.Prefix) bool { return matches("relay network " + n.String()) })
	return out
}

// without returns a copy of list without the items that match, or nil if none is left.
func without[T any](list []T, matches func(T) bool) (kept []T) {
	for _, item := range list {
		if !matches(item) {
			kept = append(kept, item)
		}
	}
	return kept
}

// UnindexLostNames deletes the index records of the names that old has and a lacks, so that other accounts can take them.
// The same command must then store a.
func UnindexLostNames(tx kv.Tx, old, a *Account) error {
	names := a.UniqueNames()
	kept := old.WithoutNames(func(name string) bool { return !slices.Contains(names, name) })
	return indexAccount(tx, old, &kept)
}
