package endpoint

import (
	"fmt"
	"iter"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// PartnerAccounts gives the accounts after a login that are a partner's customers.
func PartnerAccounts(userReader users.Reader, dir directory.Reader, partner string, after mail.Login, errp *error) iter.Seq[directory.Account] {
	return func(yield func(directory.Account) bool) {
		for customer := range userReader.Customers(partner, after, errp) {
			a, err := dir.Account(customer)
			if err == nil && a != nil {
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

// AccountsAfter gives the accounts after a login in pages.
func AccountsAfter(dir directory.Reader, login mail.Login, errp *error) iter.Seq[directory.Account] {
	return Paginate(PageSize, func(after *directory.Account, err *error) iter.Seq[directory.Account] {
		if after == nil {
			return dir.Accounts(login, err)
		}
		return dir.Accounts(after.Login, err)
	}, errp)
}

// LookupAccount is the account whose login stands in a path or query.
func LookupAccount(dir directory.Reader, login string) (*directory.Account, error) {
	parsed, err := ParseLogin(login)
	if err != nil {
		return nil, err
	}
	acct, err := dir.Account(parsed)
	return RequireFound(acct, err, "account", parsed)
}

// RequireFound gives NotFound for what a reader did not find.
func RequireFound[T any](v *T, err error, kind string, name any) (*T, error) {
	if err == nil && v == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no %s %v", kind, name))
	}
	return v, err
}

func LookupDomain(dir directory.Reader, name string) (*directory.Domain, error) {
	n, err := ParseDomain(name)
	if err != nil {
		return nil, err
	}
	d, err := dir.Domain(n)
	return RequireFound(d, err, "domain", n)
}
