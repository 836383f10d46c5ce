package directory

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A user mailbox is an Account record with an Owner. Its mail, folders, quota, password, quarantine and history are
// stored under its own login, like an account's. It has no domains, line or route, and its owner's plan, filter
// settings, WhenFull and sending limits apply.

// UserMailboxVersion is the first protocol version with user mailboxes, routes for single addresses and
// Account.SendAs.
const UserMailboxVersion = 23

// Limits on user mailboxes.
const (
	MaxMailboxes     = 5000 // per account, including removed ones that are still recoverable
	MaxMailAddresses = 65   // of one mailbox: its address and its aliases
)

// RemovedReason is Account.Inactive for a removed mailbox.
const RemovedReason = "the mailbox has been removed"

// Allowance limits the user mailboxes that a customer or partner may give to an account.
type Allowance struct {
	Mailboxes int   `cbor:"1,keyasint" json:"mailboxes"`
	Space     int64 `cbor:"2,keyasint" json:"space"` // the sum of their quotas, in bytes
}

// IsMailbox reports whether the record is a user mailbox instead of an account.
func (a *Account) IsMailbox() bool { return a.Owner != "" }

// Customer returns the login of the account that is responsible for a: its owner, or a itself.
func (a *Account) Customer() mail.Login { return cmp.Or(a.Owner, a.Login) }

// PrimaryAddress returns the address of a user mailbox, or "" for an account.
func (a *Account) PrimaryAddress() mail.Address {
	if len(a.MailAddresses) == 0 {
		return ""
	}
	return a.MailAddresses[0]
}

// LoginAddress returns the address of an account's own mailbox at the provider's first domain, or "" if the provider
// has no domain.
func (r Reader) LoginAddress(login mail.Login) mail.Address {
	if len(r.ProviderDomains) == 0 {
		return ""
	}
	return mail.Address(string(login) + "@" + string(r.ProviderDomains[0]))
}

// Customer returns the owner of a user mailbox, and any other login unchanged.
func (r Reader) Customer(login mail.Login) (mail.Login, error) {
	a, err := r.StoredAccount(login)
	if a == nil {
		return login, err
	}
	return a.Customer(), nil
}

// inherit gives a user mailbox the settings that come from its owner. owner is nil if it is missing.
func (a *Account) inherit(owner *Account) {
	if owner == nil {
		owner = &Account{Plan: PlanFree, Inactive: "its account " + string(a.Owner) + " does not exist"}
	}
	a.Plan, a.Filtered, a.Inactive = owner.Plan, owner.Filtered, cmp.Or(a.Inactive, owner.Inactive)
	a.WhenFull = owner.WhenFull
	if a.Removed != 0 {
		a.Inactive = RemovedReason
	}
}

// resolveOwner calls inherit if a is a user mailbox. a may be nil.
func (r Reader) resolveOwner(a *Account) error {
	if a == nil || !a.IsMailbox() {
		return nil
	}
	owner, err := r.StoredAccount(a.Owner)
	a.inherit(owner)
	return err
}

// MailboxLogins returns the logins of an account's user mailboxes in order, including the removed ones.
func (r Reader) MailboxLogins(owner mail.Login) (logins []mail.Login, err error) {
	prefix := loginPrefix(mailboxIndexPrefix, owner)
	keys, err := kv.Keys(r.R, kv.Prefix(prefix), MaxMailboxes)
	for _, k := range keys {
		logins = append(logins, mail.Login(k[len(prefix):]))
	}
	return logins, err
}

// HasMailbox reports whether a login is among an account's MailboxLogins.
func (r Reader) HasMailbox(owner, login mail.Login) (bool, error) {
	v, err := r.R.Get(append(loginPrefix(mailboxIndexPrefix, owner), login...))
	return v != nil, err
}

// LoginsOf returns the login of an account, followed by its MailboxLogins.
func (r Reader) LoginsOf(account mail.Login) ([]mail.Login, error) {
	mailboxes, err := r.MailboxLogins(account)
	return append([]mail.Login{account}, mailboxes...), err
}

// MailboxesOf iterates in login order over an account's user mailboxes, including the removed ones.
func (r Reader) MailboxesOf(owner mail.Login, errp *error) iter.Seq[Account] {
	return func(yield func(Account) bool) {
		logins, err := r.MailboxLogins(owner)
		*errp = cmp.Or(*errp, err)
		for _, login := range logins {
			a, err := r.Account(login)
			if *errp = cmp.Or(*errp, err); a != nil && !yield(*a) {
				return
			}
		}
	}
}

func mailboxAddressKey(owner mail.Login, a mail.Address) []byte {
	return append(loginPrefix(mailAddressPrefix, owner), a...)
}

// mailboxIndexKeys returns the keys of the index records that point to a user mailbox. A removed mailbox has no
// addresses.
func mailboxIndexKeys(a *Account) (keys []string) {
	if !a.IsMailbox() {
		return nil
	}
	keys = []string{string(loginPrefix(mailboxIndexPrefix, a.Owner)) + string(a.Login)}
	if a.Removed != 0 {
		return append(keys, string(removalIndexBound(a.Removed))+string(a.Login))
	}
	for _, address := range a.MailAddresses {
		keys = append(keys, string(mailboxAddressKey(a.Owner, address)))
	}
	return keys
}

// ParseMailAddress parses an address of a user mailbox and returns it in lower case.
func ParseMailAddress(s string) (mail.Address, error) {
	a, err := parseMailbox(strings.ToLower(s))
	if err == nil && (strings.HasPrefix(string(a), `"`) || strings.HasPrefix(string(a.Domain()), "[")) {
		return "", fmt.Errorf("address %s: quotes and address literals are not supported", s)
	}
	return a, err
}

// checkUserMailbox is the part of CheckAccount that concerns user mailboxes.
func checkUserMailbox(a *Account) (err error) {
	if allowance := a.Allowance; allowance != nil && (allowance.Mailboxes < 0 || allowance.Mailboxes > MaxMailboxes || allowance.Space < 0 || allowance.Space > MaxQuota) {
		return fmt.Errorf("allow 0 to %d mailboxes, with up to %s in total", MaxMailboxes, mail.Size(MaxQuota))
	}
	if a.RemovedWithDomain = false; !a.IsMailbox() {
		if len(a.MailAddresses) > 0 || a.Removed != 0 {
			return errors.New("only a mailbox that belongs to an account has addresses of its own")
		}
		return nil
	}
	if a.Owner, err = mail.ParseLogin(string(a.Owner)); err != nil {
		return fmt.Errorf("owner: %w", err)
	}
	switch {
	case a.Owner == a.Login:
		return errors.New("a mailbox cannot belong to itself")
	case len(a.Addresses) > 0 || len(a.RelayNetworks) > 0 || len(a.RADIUSNames) > 0 || a.Route.Host != "" || a.FallbackRoute.Host != "" || a.Allowance != nil:
		return fmt.Errorf("a mailbox has no IP addresses, RADIUS names, routes or mailboxes; set them on its account %s", a.Owner)
	case a.Quota == 0:
		return errors.New("a mailbox needs a quota of its own")
	case len(a.MailAddresses) == 0 || len(a.MailAddresses) > MaxMailAddresses:
		return fmt.Errorf("a mailbox has one address and up to %d aliases", MaxMailAddresses-1)
	}
	var addresses []mail.Address
	for _, s := range a.MailAddresses {
		address, err := ParseMailAddress(string(s))
		if err != nil {
			return err
		}
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	a.MailAddresses, a.Plan, a.Filtered = addresses, "", false // see inherit
	a.WhenFull = ""
	return nil
}
