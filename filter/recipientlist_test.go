package filter_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

func TestARecipientListAppliesWithoutTheFilter(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		for _, login := range []mail.Login{"jansen", "dormant", "empty", "off"} {
			setting := "recipients=listed"
			if login == "off" { // its activation record has outlived the setting
				setting = "recipients=off"
			}
			fx.addCustomer(login, false, setting)
			fx.apply(func(tx kv.Tx) (err error) {
				if login != "empty" {
					_, err = learned.ChangeRecipients{Domain: mail.Domain(login + ".example"), Add: []string{"info"}}.Apply(tx, fx.now(), login)
				}
				if login != "dormant" && err == nil {
					err = tx.Set(policy.Scope{Login: login}.EnforcedKey(), nil)
				}
				return err
			})
		}
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"nobody@jansen.example"}, "550 5.1.1")
		for _, to := range []string{"Info@jansen.example", "info+shop@jansen.example", "postmaster@jansen.example", "nobody@dormant.example", "nobody@empty.example", "nobody@off.example"} {
			fx.sendExpect(externalIP, anna, sampleMessage, []string{to}, "250")
		}
	})
}

// addRecipient adds a local part to the recipient list of jansen.example, and enforces the list.
func (fx *fixture) addRecipient(local string) {
	fx.apply(func(tx kv.Tx) error {
		if _, err := (learned.ChangeRecipients{Domain: "jansen.example", Add: []string{local}}).Apply(tx, fx.now(), "jansen"); err != nil {
			return err
		}
		return tx.Set(policy.Scope{Login: "jansen"}.EnforcedKey(), nil)
	})
}

func TestForwardedAddressesAndThePostmasterNeedNotBeListed(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		runFixture(t, func(c *config.Config) { c.SMTPD.Postmaster = "admin@jansen.example" }, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addRecipient("info")
			fx.addForwards("sales@jansen.example > info@jansen.example")
			for to, want := range map[string]string{"sales@jansen.example": "250", "postmaster": "250", "nobody@jansen.example": "550 5.1.1"} {
				fx.sendExpect(externalIP, anna, sampleMessage, []string{to}, want)
			}
		})
	}
}

func TestALaggingNodeDoesNotRejectANewRecipient(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		var connected atomic.Bool
		runCustomFixture(t, func(fx *fixture) {
			fx.readBarrier = func(context.Context) error {
				if !connected.Load() {
					return mail.Fail(mail.Unavailable, "no leader")
				}
				fx.addRecipient("new")
				return nil
			}
		}, nil, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addRecipient("info")
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"new@jansen.example"}, "451")
			connected.Store(true)
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"new@jansen.example"}, "250")
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"nobody@jansen.example"}, "550 5.1.1")
		})
	}
}

// fakeListSync is a directory that has the user "new".
type fakeListSync struct {
	fx        *fixture
	reachable atomic.Bool
	synced    atomic.Int64
}

func (s *fakeListSync) NextSync(mail.Login, mail.Domain) (mail.Time, error) {
	return mail.Time(s.synced.Load() + 1), nil
}

func (s *fakeListSync) IsCurrent(_ mail.Login, _ mail.Domain, since mail.Time) (bool, error) {
	synced := mail.Time(s.synced.Load())
	return synced >= since && s.fx.now() < synced.Add(time.Hour), nil
}

func (s *fakeListSync) LastSync(mail.Login, mail.Domain) (mail.Time, error) {
	return mail.Time(s.synced.Load()), nil
}

func (s *fakeListSync) Refresh(context.Context, mail.Login, mail.Domain) {
	if s.reachable.Load() {
		s.fx.addRecipient("new")
		s.synced.Store(int64(s.fx.now()))
	}
}

func TestAnOutdatedSyncedListRejectsNoRecipient(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		var directory fakeListSync
		runCustomFixture(t, func(fx *fixture) { directory.fx, fx.listSync = fx, &directory }, nil, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addRecipient("info")
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"info@jansen.example"}, "250")
			directory.synced.Store(int64(fx.now()))
			time.Sleep(2 * time.Minute)
			for range 4 {
				fx.sendExpect(externalIP, anna, sampleMessage, []string{"patient@jansen.example"}, "450 4.1.1")
				time.Sleep(time.Hour)
			}
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"patient@jansen.example"}, "250")

			// A node that has forgotten the sender's attempts, or never saw them, costs only one more retry.
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"forgotten@jansen.example"}, "450 4.1.1")
			time.Sleep(5 * time.Minute)
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"forgotten@jansen.example"}, "250")

			directory.reachable.Store(true)
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"new@jansen.example"}, "250")
			fx.sendExpect(externalIP, anna, sampleMessage, []string{"patient@jansen.example"}, "550 5.1.1")
		})
	}
}

func TestAMessageThatIsResentAfterABounceIsNotARetry(t *testing.T) {
	var directory fakeListSync
	runCustomFixture(t, func(fx *fixture) { directory.fx, fx.listSync = fx, &directory }, nil, func(fx *fixture) {
		fx.addCustomer("jansen", false, "recipients=listed")
		fx.addRecipient("info")
		to := []string{"new@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, to, "450 4.1.1")
		time.Sleep(time.Minute)
		directory.synced.Store(int64(fx.now())) // the sync took longer than RCPT waits
		time.Sleep(5 * time.Minute)
		fx.sendExpect(externalIP, anna, sampleMessage, to, "550 5.1.1")
		time.Sleep(20 * time.Minute) // the customer creates the user
		fx.sendExpect(externalIP, anna, sampleMessage, to, "450 4.1.1")
	})
}

func TestOnlyASyncAfterTheFirstAttemptRejectsARecipient(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		var directory fakeListSync
		runCustomFixture(t, func(fx *fixture) { directory.fx, fx.listSync = fx, &directory }, nil, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addRecipient("info")
			created, unknown := []string{"new@jansen.example"}, []string{"nobody@jansen.example"}
			directory.synced.Store(int64(fx.now()))
			for range 2 {
				time.Sleep(10 * time.Second)
				fx.sendExpect(externalIP, anna, sampleMessage, created, "450 4.1.1")
				fx.sendExpect(externalIP, anna, sampleMessage, unknown, "450 4.1.1")
			}
			time.Sleep(time.Minute)
			directory.reachable.Store(true)
			fx.sendExpect(externalIP, anna, sampleMessage, created, "250")
			fx.sendExpect(externalIP, anna, sampleMessage, unknown, "550 5.1.1")
		})
	}
}

func TestAnotherSenderAtADeferredDomainIsNotARetry(t *testing.T) {
	for _, wait := range []time.Duration{5 * time.Minute, 5 * time.Hour} {
		var directory fakeListSync
		runCustomFixture(t, func(fx *fixture) { directory.fx, fx.listSync = fx, &directory }, nil, func(fx *fixture) {
			fx.addCustomer("jansen", false, "recipients=listed")
			fx.addRecipient("info")
			to := []string{"new@jansen.example"}
			fx.sendExpect(externalIP, anna, sampleMessage, to, "450 4.1.1")
			time.Sleep(wait)
			directory.synced.Store(int64(fx.now()))
			time.Sleep(20 * time.Minute) // the customer creates the user
			fx.sendExpect(externalIP, "other."+anna, sampleMessage, to, "450 4.1.1")
			fx.sendExpect(externalIP, anna, sampleMessage, to, "550 5.1.1")
		})
	}
}

func TestARecipientListAcceptsBouncesToBATVAddresses(t *testing.T) {
	for _, filtered := range []bool{false, true} {
		runFixture(t, nil, func(fx *fixture) {
			fx.addCustomer("jansen", filtered, "recipients=listed")
			fx.addRecipient("info")
			for local, want := range map[string]string{"PRVS=0123abcdef=Info": "250", "btv1==1a==info+shop": "250",
				"prvs=0123abcdef=nobody": "550", "prvs==info": "550"} {
				to := []string{local + "@jansen.example"}
				fx.sendExpect(externalIP, "", sampleMessage, to, want)
				fx.sendExpect(externalIP, anna, sampleMessage, to, "550")
			}
		})
	}
}
