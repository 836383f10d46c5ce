package api

import (
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Notifications and login links go to the contact address, so a customer cannot set an undeliverable one.
// Provisioning requests and imports get only a warning: a new customer's domain may not be in DNS yet, and a
// migration must import every account.
func TestAnUndeliverableContactIsRejected(t *testing.T) {
	fx := newFixture(t)
	fx.net.nxDomain = "jansne.nl"
	fx.addAccount("jansen")
	for to, reason := range map[mail.Address]string{"jan@jansen": "has no dot", "jan@jansne.nl": "does not exist in DNS"} {
		wantKind(t, fx.admin.SetContact(fx.ctx(), "jansen", wire.PutContact{Contact: &to}), mail.Invalid, reason)
	}
	for login, to := range map[mail.Login]mail.Address{"smit": "jan@jansen", "visser": "jan@jansne.nl"} {
		if put, err := fx.admin.AddAccount(fx.ctx(), wire.Account{Login: login, Contact: to}); err != nil || !strings.HasPrefix(put.Warning, "the contact address cannot receive notifications: address "+string(to)) {
			t.Errorf("%s is added with %s: %+v, %v", login, to, put, err)
		}
	}
	noError(t, fx.admin.SetContact(fx.ctx(), "jansen", wire.PutContact{Contact: new(mail.Address("jan@new.example"))})) // the domain has no mail server yet
	update := importFunc((*client.Client).UpdateAccounts)
	fx.checkImport(update, "login,contact\njansen,jan@jansen\npiet,piet@jansne.nl\n", false, "2 1 0 0", "f:2: account jansen was imported but cannot receive notifications", "f:3: account piet")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Plan: new("paid")}))
	if a, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil || a.Contact != "jan@jansen" || a.Plan != "paid" {
		t.Errorf("%+v, %v", a.Account, err)
	}
}
