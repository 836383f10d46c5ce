package endpoint

import (
	"fmt"
	"iter"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// BroughtBy gives the accounts after a login that are a partner's customers.
func BroughtBy(rows users.Reader, dir directory.Reader, partner string, login mail.Login, errp *error) iter.Seq[directory.Account] {
	return func(yield func(directory.Account) bool) {
		for his := range rows.Customers(partner, login, errp) {
			a, err := dir.Account(his)
			if err == nil && a != nil {
				var is string
				if is, err = rows.PartnerOf(his, a.Created); is == partner && !yield(*a) {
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
	return Pages(PageRows, func(after *directory.Account, err *error) iter.Seq[directory.Account] {
		if after == nil {
			return dir.Accounts(login, err)
		}
		return dir.Accounts(after.Login, err)
	}, errp)
}

// AccountOf is the account whose login stands in a path or query.
func AccountOf(dir directory.Reader, login string) (*directory.Account, error) {
	who, err := LoginOf(login)
	if err != nil {
		return nil, err
	}
	acct, err := dir.Account(who)
	return Found(acct, err, "account", who)
}

// Found gives NotFound for what a reader did not find.
func Found[T any](v *T, err error, what string, name any) (*T, error) {
	if err == nil && v == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no %s %v", what, name))
	}
	return v, err
}

func DomainOf(dir directory.Reader, name string) (*directory.Domain, error) {
	n, err := DomainNameOf(name)
	if err != nil {
		return nil, err
	}
	d, err := dir.Domain(n)
	return Found(d, err, "domain", n)
}
