package directory

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// DefaultLogin returns the login for an address, domain or Unix user: the name itself, with _ in place of @. A name
// that is no valid login is shortened and gets a hash, so that it stays unique and the same in every call.
func DefaultLogin(name string) mail.Login {
	if login, err := mail.ParseLogin(strings.Replace(name, "@", "_", 1)); err == nil {
		return login
	}
	const maxPrefix = 48
	prefix := strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || '0' <= r && r <= '9' {
			return r
		}
		return '_'
	}, name)
	sum := sha256.Sum256([]byte(name))
	return mail.Login(fmt.Sprintf("%.*s-%x", maxPrefix, prefix, sum[:6]))
}

// FreeLogin returns the login for a new user mailbox: DefaultLogin of its address, with a number appended if that
// is taken.
func (r Reader) FreeLogin(address mail.Address) (mail.Login, error) {
	login := DefaultLogin(string(address))
	for n := 2; n <= MaxMailboxes; n++ {
		exists, err := r.R.Get(accountKey(login))
		if err != nil {
			return "", err
		}
		if taken, err := checkUnique(r.R, &Account{Login: login}); err != nil || exists == nil && taken.Reason == "" {
			return login, err
		}
		login = DefaultLogin(fmt.Sprintf("%s-%d", address, n))
	}
	return "", mail.Failf(mail.Limit, "all user names for %s are taken; purge its removed mailboxes", address)
}

// ParseMailAddresses parses the address of a user mailbox and its aliases, as people write them. An alias without a
// domain gets that of the address.
func ParseMailAddresses(list ...mail.Address) (out []mail.Address, err error) {
	for _, address := range list {
		s := strings.TrimSpace(idn.StripInvisible(string(address)))
		if len(out) > 0 && !strings.Contains(s, "@") {
			s += "@" + string(out[0].Domain())
		}
		if address, err = ParseMailAddress(idn.AddressToASCII(s)); err != nil {
			return nil, err
		}
		out = append(out, address)
	}
	return out, nil
}

// SendAsToASCII converts entries of Account.SendAs, as people write them, to the form that CheckAccount accepts.
func SendAsToASCII(list []string) (out []string) {
	for _, s := range list {
		s = strings.TrimSpace(s)
		if i := strings.LastIndexByte(s, '@') + 1; s != "" {
			out = append(out, s[:i]+idn.ToASCII(s[i:]))
		}
	}
	return out
}

// MailboxAt returns the user mailbox of an account that has an address or alias, as it is stored. If there is none,
// it returns the mailbox with that address that was removed last, or nil.
func (r Reader) MailboxAt(owner mail.Login, address mail.Address) (found *Account, err error) {
	login, err := readOwner(r.R, mailboxAddressKey(owner, address))
	if err != nil {
		return nil, err
	}
	if login == "" {
		for _, candidate := range r.mayBeRemoved(owner, &err) {
			m, readErr := r.StoredAccount(candidate)
			if err = cmp.Or(err, readErr); m != nil && m.Owner == owner && slices.Contains(m.MailAddresses, address) && (found == nil || m.Removed > found.Removed) {
				found, login = m, m.Login
			}
		}
		if found == nil {
			return nil, err
		}
	}
	return r.StoredAccount(login)
}
