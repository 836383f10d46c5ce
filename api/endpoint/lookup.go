package endpoint

import (
	"iter"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// PartnerAccounts yields the accounts assigned to a partner, starting after the given login.
func PartnerAccounts(userReader users.Reader, dir directory.Reader, partner string, after mail.Login, errp *error) iter.Seq[directory.Account] {
	return func(yield func(directory.Account) bool) {
		for customer := range userReader.Customers(partner, after, errp) {
			a, err := dir.Account(customer)
			if err == nil && a != nil && !a.IsMailbox() {
				var assigned string
				if assigned, err = userReader.PartnerOf(customer, a.Created); assigned == partner && !yield(*a) {
					return
				}
			}
			if err != nil {
				*errp = err
				return
			}
		}
	}
}

// AccountsAfter yields the accounts that sort after login, reading them in pages.
func AccountsAfter(dir directory.Reader, login mail.Login, errp *error) iter.Seq[directory.Account] {
	return Paginate(PageSize, func(after *directory.Account, err *error) iter.Seq[directory.Account] {
		if after == nil {
			return dir.Accounts(login, err)
		}
		return dir.Accounts(after.Login, err)
	}, errp)
}

// LookupAccount returns the account with a login, or a mail.NotFound error.
func LookupAccount(dir directory.Reader, login mail.Login) (*directory.Account, error) {
	acct, err := dir.Account(login)
	return RequireFound(acct, err, "account", login)
}

// CheckNotRemoved returns a mail.Invalid error if m is a removed user mailbox.
func CheckNotRemoved(m *directory.Account) error {
	if m.Removed == 0 {
		return nil
	}
	return mail.Failf(mail.Invalid, "mailbox %s has been removed; recover it first: bsmtpd mailbox recover %s", m.PrimaryAddress(), m.Login).
		WithCode(mail.CodeMailboxRemoved)
}

// RequireFound passes on the result of a lookup, but turns a nil value without an error into mail.NotFound. kind
// and name describe the object in the error text.
func RequireFound[T any](v *T, err error, kind string, name any) (*T, error) {
	if err == nil && v == nil {
		err = mail.Failf(mail.NotFound, "there is no %s %v", kind, name)
	}
	return v, err
}

// LookupDomain returns the record of a domain, or a mail.NotFound error.
func LookupDomain(dir directory.Reader, name mail.Domain) (*directory.Domain, error) {
	d, err := dir.Domain(name)
	return RequireFound(d, err, "domain", name)
}
