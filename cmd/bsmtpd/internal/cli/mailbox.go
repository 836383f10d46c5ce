package cli

import (
	"context"
	"fmt"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// AddressOwner parses an address for a user mailbox, and returns it with the account that has its domain.
func AddressOwner(ctx context.Context, cl *client.Client, arg string) (mail.Address, mail.Login, error) {
	addresses, err := directory.ParseMailAddresses(mail.Address(BareAddress(arg)))
	if err != nil {
		return "", "", Usagef("%v", err)
	}
	d, err := cl.Domain(ctx, addresses[0].Domain())
	if mail.KindOf(err) == mail.NotFound {
		err = fmt.Errorf("%s is not in a customer's domain: %w", addresses[0], err)
	}
	return addresses[0], d.Login, err
}

// FindMailbox returns the user mailbox that has an address, alias or login.
func FindMailbox(ctx context.Context, cl *client.Client, arg string) (wire.UserMailbox, error) {
	if strings.Contains(arg, "@") {
		address, owner, err := AddressOwner(ctx, cl, arg)
		if err != nil {
			return wire.UserMailbox{}, err
		}
		return cl.UserMailbox(ctx, owner, string(address))
	}
	login, err := mail.ParseLogin(arg)
	if err != nil {
		return wire.UserMailbox{}, Usagef("%v", err)
	}
	info, err := cl.Account(ctx, login)
	if err == nil && info.Owner == "" {
		err = Usagef("%s is an account; to list its mailboxes: bsmtpd mailbox users %[1]s", login)
	}
	if err != nil {
		return wire.UserMailbox{}, err
	}
	return cl.UserMailbox(ctx, info.Owner, string(login))
}

// ResolveLogin is like ParseLogin, but also accepts the address of a user mailbox. Any other address is an error,
// so that a typo cannot select the domain's account.
func (a *App) ResolveLogin(arg string) (mail.Login, error) {
	if strings.LastIndexByte(arg, '@') <= 0 {
		return ParseLogin(arg)
	}
	cl, err := a.Client()
	if err != nil {
		return "", err
	}
	m, err := FindMailbox(context.Background(), cl, arg)
	if mail.KindOf(err) == mail.NotFound {
		err = fmt.Errorf("%w; to name an account, give its login", err)
	}
	return m.Login, err
}
