package filter_test

import (
	"testing"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestARecipientListAppliesWithoutTheFilter(t *testing.T) {
	tell(t, nil, func(w *world) {
		for _, login := range []mail.Login{"jansen", "dormant", "empty", "off"} {
			setting := "recipients=listed"
			if login == "off" { // its activation record has outlived the setting
				setting = "recipients=off"
			}
			w.customer(login, false, setting)
			w.apply(func(tx kv.Tx) (err error) {
				if login != "empty" {
					_, err = learned.Change{Domain: mail.Domain(login + ".example"), Add: []string{"info"}}.Apply(tx, w.now(), login)
				}
				if login != "dormant" && err == nil {
					err = tx.Set(policy.Whose{Login: login}.EnforcedKey(), nil)
				}
				return err
			})
		}
		w.sends(stranger, anna, letter, []string{"nobody@jansen.example"}, "550 5.1.1")
		for _, to := range []string{"Info@jansen.example", "info+shop@jansen.example", "postmaster@jansen.example", "nobody@dormant.example", "nobody@empty.example", "nobody@off.example"} {
			w.sends(stranger, anna, letter, []string{to}, "250")
		}
	})
}
