package directory

import (
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
)

// This file lets accounts exchange names that only one account can have; see PutAccounts.Exchange.

// MaxExchange limits the accounts in one exchange.
const MaxExchange = 10_000

// UniqueNames describes the addresses, relay networks, aliases and RADIUS names of an account, as in "alias sales".
func (a *Account) UniqueNames() (names []string) {
	a.WithoutNames(func(name string) bool {
		names = append(names, name)
		return false
	})
	return names
}

// WithoutNames returns a copy of the account without those of its UniqueNames that match.
func (a *Account) WithoutNames(matches func(name string) bool) Account {
	out := *a
	out.Addresses = withoutNames("address", a.Addresses, matches)
	out.Aliases = withoutNames("alias", a.Aliases, matches)
	out.MailAddresses = withoutNames("address", a.MailAddresses, matches)
	out.RADIUSNames = withoutNames("RADIUS name", a.RADIUSNames, matches)
	out.RelayNetworks = withoutNames("relay network", a.RelayNetworks, matches)
	return out
}

func withoutNames[T any](kind string, list []T, matches func(name string) bool) (kept []T) {
	for _, item := range list {
		if !matches(kind + " " + fmt.Sprint(item)) {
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
