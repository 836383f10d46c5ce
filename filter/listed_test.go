package filter_test

import (
	"context"
	"sync/atomic"
	"testing"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/node/config"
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

// addRecipient adds a local part to the recipient list of jansen.example, and enforces the list.
func (w *world) addRecipient(local string) {
	w.apply(func(tx kv.Tx) error {
		if _, err := (learned.Change{Domain: "jansen.example", Add: []string{local}}).Apply(tx, w.now(), "jansen"); err != nil {
			return err
		}
		return tx.Set(policy.Whose{Login: "jansen"}.EnforcedKey(), nil)
	})
}

func TestForwardedAddressesAndThePostmasterNeedNotBeListed(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		tell(t, func(c *config.Config) { c.SMTPD.Postmaster = "admin@jansen.example" }, func(w *world) {
			w.customer("jansen", filtered, "recipients=listed")
			w.addRecipient("info")
			w.forwards("sales@jansen.example > info@jansen.example")
			for to, want := range map[string]string{"sales@jansen.example": "250", "postmaster": "250", "nobody@jansen.example": "550 5.1.1"} {
				w.sends(stranger, anna, letter, []string{to}, want)
			}
		})
	}
}

func TestALaggingNodeDoesNotRejectANewRecipient(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		var connected atomic.Bool
		tellIn(t, func(w *world) {
			w.fresh = func(context.Context) error {
				if !connected.Load() {
					return mail.Fail(mail.Unavailable, "no leader")
				}
				w.addRecipient("new")
				return nil
			}
		}, nil, func(w *world) {
			w.customer("jansen", filtered, "recipients=listed")
			w.addRecipient("info")
			w.sends(stranger, anna, letter, []string{"new@jansen.example"}, "451")
			connected.Store(true)
			w.sends(stranger, anna, letter, []string{"new@jansen.example"}, "250")
			w.sends(stranger, anna, letter, []string{"nobody@jansen.example"}, "550 5.1.1")
		})
	}
}
