package filter_test

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
)

func TestAnAliasDomainRejectsWhatItsTargetRejects(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		runFixture(t, nil, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addCustomer("piet", false)
			fx.addRecipient("info")
			for _, d := range []directory.Domain{{Name: "jansen.old.example"}, {Name: "jansen.older.example"}, {Name: "jansen.pushed.example"},
				{Name: "jansen.box.example", Kind: directory.KindMailbox, Addresses: []string{"office"}}} {
				d.Login = "jansen"
				fx.apply(func(tx kv.Tx) error {
					_, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: d}}}.Apply(tx, fx.now())
					if err == nil && d.IsPushed() {
						_, err = learned.ChangeRecipients{Domain: d.Name, Add: []string{"own"}}.Apply(tx, fx.now(), "jansen")
					}
					return err
				})
			}
			fx.addForwards("@jansen.old.example > @jansen.example", "@jansen.older.example > @jansen.old.example",
				"@jansen.pushed.example > @jansen.box.example", "@piet.example > @jansen.example",
				"sales@jansen.example > jan@jansen.example", "shop@jansen.old.example > jan@jansen.example")
			for _, to := range []string{"nobody@jansen.old.example", "nobody@jansen.older.example", "nobody@jansen.pushed.example"} {
				fx.sendExpect(externalIP, anna, sampleMessage, []string{to}, "550 5.1.1")
			}
			for _, to := range []string{"Info+tag@jansen.old.example", "info@jansen.older.example", "sales@jansen.old.example",
				"shop@jansen.old.example", "own@jansen.old.example", "postmaster@jansen.old.example", "office@jansen.pushed.example",
				"own@jansen.pushed.example", "nobody@piet.example"} {
				fx.sendExpect(externalIP, anna, sampleMessage, []string{to}, "250")
			}
		})
	}
}
