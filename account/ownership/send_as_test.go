package ownership

import (
	"errors"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// newSchoolResolver adds user mailboxes and accounts with SendAs to newResolver.
func newSchoolResolver(t *testing.T) Resolver {
	t.Helper()
	r := newResolver(t)
	r.Directory.Delimiters = "+-"
	mailbox := func(name string, sendAs ...string) directory.PutAccount {
		return directory.PutAccount{Account: directory.Account{Login: mail.Login(name), Owner: "jansen", Quota: 1 << 20, SendAs: sendAs,
			MailAddresses: []mail.Address{mail.Address(name + "@jansen.example"), mail.Address(name + ".alias@jansen.example")}}}
	}
	tx := r.Directory.R.(*kv.Store).Begin()
	results, err := directory.PutAccounts{Items: []directory.PutAccount{
		mailbox("anna"), mailbox("bram", "info@jansen.example", "bakker.example"), mailbox("head", "*"),
		{Account: directory.Account{Login: "billing", SendAs: []string{"*"}}},
		{Account: directory.Account{Login: "web", SendAs: []string{"provider.example", "jansen.example", "else.example"}}},
	}}.Apply(tx, 2)
	for _, result := range results {
		err = errors.Join(err, result.Err())
	}
	_, _, forwardErr := relay.PutForward{Login: "jansen", From: "anna-maria@jansen.example", To: []mail.Address{"am@else.example"}, MaxForwards: 1}.Apply(tx, 2)
	if err := errors.Join(err, forwardErr, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestMailboxesAndSendAs(t *testing.T) {
	r := newSchoolResolver(t)
	for _, c := range []struct {
		login   mail.Login
		address mail.Address
		owner   Owner
		keys    mail.Login
	}{
		{"anna", "Anna@jansen.example", Own, "jansen"},
		{"anna", "anna.alias+tag@jansen.example", Own, "jansen"},
		{"anna", "anna-shop@jansen.example", Own, "jansen"},
		{"anna", "anna@provider.example", Own, "jansen"},
		{"anna", "anna-maria@jansen.example", Colleague, "jansen"},
		{"anna", "anna-maria+tag@jansen.example", Colleague, "jansen"},
		{"anna", "bram@jansen.example", Colleague, "jansen"},
		{"anna", "info@jansen.example", Colleague, "jansen"},
		{"anna", "@jansen.example", Colleague, "jansen"},
		{"anna", "anna@pc.jansen.example", Colleague, "jansen"},
		{"anna", "jansen@provider.example", Colleague, "jansen"},
		{"anna", "a@bakker.example", OtherCustomer, "jansen"},
		{"anna", "a@else.example", Foreign, "jansen"},
		{"jansen", "anna@jansen.example", Own, "jansen"},

		// A mailbox gets no more than its owner has.
		{"bram", "info@jansen.example", Own, "jansen"},
		{"bram", "anna@jansen.example", Colleague, "jansen"},
		{"bram", "a@bakker.example", OtherCustomer, "jansen"},
		{"head", "anna@jansen.example", Own, "jansen"},
		{"head", "a@bakker.example", OtherCustomer, "jansen"},
		{"head", "invoices@provider.example", Provider, "jansen"},

		{"billing", "invoices@provider.example", Own, ""},
		{"billing", "bakker@provider.example", Own, ""},
		{"billing", "root@web.hosts.example", Own, ""},
		{"billing", "a@mail.bakker.example", Own, "bakker"},
		{"billing", "a@else.example", Foreign, "billing"},
		{"web", "www@web1.provider.example", Own, ""},
		{"web", "anna@jansen.example", Own, "jansen"},
		{"web", "a@shop.jansen.example", OtherCustomer, "web"},
		{"web", "a@jansen.provider.example", OtherCustomer, "web"},
		{"web", "a@else.example", Foreign, "web"},
	} {
		owner, _, err := r.Owner(c.login, c.address)
		keys, keysErr := r.KeyHolder(c.login, c.address)
		if err := errors.Join(err, keysErr); owner != c.owner || keys != c.keys || err != nil {
			t.Errorf("%s as <%s>: owner %d and keys of %q (%v), want %d and %q", c.login, c.address, owner, keys, err, c.owner, c.keys)
		}
	}
}
