package auth

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestUsernameForms(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.setPassword("jansen/exchange", "goed geheim")
		for _, name := range []string{"jansen", "JANSEN", " Jansen ", "jansen@provider.example", "info-jansen@PROVIDER.example",
			"piet@jansen.example", `PROVIDER\jansen`, "jansen@adsl.elsewhere.example"} {
			f.wantLogin(name, "goed zo", customerAddr, "jansen")
		}
		for _, name := range []string{"jansen/exchange", "Jansen/Exchange", "jansen/exchange@provider.example"} {
			f.wantLogin(name, "goed geheim", customerAddr, "jansen/exchange")
		}
		for _, name := range []string{"", "/", "@", "jansen/", "piet", "piet@provider.example", "jansen/office", "jansen/a/b", "jan sen", strings.Repeat("j", 5000)} {
			if name != "jansen/" { // an empty sending account name means the account itself
				f.wantLogin(name, "goed zo", customerAddr, "denied")
			}
		}
		f.wantLogin("jansen", "goed geheim", customerAddr, "denied: wrong password for jansen")
		f.wantLogin("jansen/exchange", "goed zo", customerAddr, "denied")
		f.wantLogin("jansen", "", customerAddr, "denied")
	})
}

// A wrong password for a sending account is reported, because it explains why the customer's server cannot send.
// Unknown names and guesses at the main password must not raise an alarm.
func TestSendingAccountWrongPasswordIsReported(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.setPassword("jansen/exchange", "goed geheim")
		for _, name := range []string{"jansen", "jansen/office", "piet/exchange", "jansen/exchange"} {
			f.wantLogin(name, "van vorig jaar", customerAddr, "denied")
		}
		f.wantLogin("jansen/exchange", "goed geheim", customerAddr, "jansen/exchange")
		if len(f.failedClients) != 1 || f.failedClients[0] != "jansen/exchange" {
			t.Errorf("failed clients = %q", f.failedClients)
		}
	})
}

// A password matches in the encodings that browsers, Macs and older mail clients send, and that older systems
// hashed.
func TestPasswordMatchesInAllEncodings(t *testing.T) {
	withFixture(t, func(f *fixture) {
		encodings := []string{"M\u00fcsst \u20ac5 goed", "Mu\u0308sst \u20ac5 goed", "M\xfcsst \x805 goed"}
		for _, password := range encodings {
			hash, err := f.auth.HashPassword(f.t.Context(), password, false, false)
			if err != nil {
				t.Fatal(err)
			}
			f.putSecret("jansen", hash, "")
			for _, sent := range encodings {
				f.wantLogin("jansen", sent, customerAddr, "jansen")
			}
		}
		f.wantLogin("jansen", "Musst \u20ac5 goed", customerAddr, "denied")
		f.putSecret("jansen", "{SHA}Zp1lti/c0rEmCTdApsFx8y8FeOU=", "") // imported hash of the Windows-1252 form
		f.wantLogin("jansen", encodings[0], customerAddr, "jansen")
		f.wantLogin("jansen", encodings[2], customerAddr, "jansen") // after the rehash
	})
}

func TestPasswordChangeOrRemovalIsImmediate(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		f.wantLogin("jansen", "goed nieuw", customerAddr, "denied")
		f.setPassword("jansen", "goed nieuw")
		f.wantLogin("jansen", "goed zo", customerAddr, "denied")
		f.wantLogin("jansen", "goed nieuw", customerAddr, "jansen")
		f.apply(func(tx kv.Tx) error { return credentials.Remove{Login: "jansen"}.Apply(tx) })
		f.wantLogin("jansen", "goed nieuw", customerAddr, "denied")
	})
}

// A new account that reuses a removed account's login does not inherit its password.
func TestRecreatedAccountInheritsNoPassword(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		time.Sleep(time.Hour)
		f.apply(func(tx kv.Tx) error {
			now := mail.At(time.Now())
			return errors.Join(directory.RemoveDomain{Name: "jansen.example"}.Apply(tx, now), directory.RemoveAccount{Login: "jansen"}.Apply(tx, now))
		})
		f.wantLogin("jansen", "goed zo", customerAddr, "denied")
		f.putAccount("jansen")
		f.wantLogin("jansen", "goed zo", customerAddr, "denied")
	})
}

// Only a client with the correct password learns that the account is disabled.
func TestDisabledAccountCannotLogIn(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		f.putAccount("jansen", func(a *directory.Account) { a.Inactive = "bill not paid" })
		f.wantLogin("jansen", "goed zo", customerAddr, "denied: account jansen is disabled")
		f.wantLogin("jansen", "fout", customerAddr, "denied: wrong password")
	})
}

func TestMoveIsNeverReportedAsAWrongPassword(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		grant, _ := f.auth.Authenticate(context.Background(), "jansen", "goed zo", customerAddr)
		f.apply(func(tx kv.Tx) error {
			directory.ReserveNames(tx, &directory.Names{Login: "arriving", Domains: []mail.Domain{"arriving.example"}})
			return directory.SetMoveState(tx, "jansen", directory.MoveClosed)
		})
		for _, name := range []string{"jansen", "jansen/shop", "info-jansen@provider.example", "info@arriving.example"} {
			f.wantLogin(name, "goed zo", customerAddr, "limit: the account is being moved")
		}
		if err := f.auth.Validate(context.Background(), grant); mail.KindOf(err) != mail.Limit {
			t.Errorf("a session of the closed account gets %v", err)
		}
		f.apply(func(tx kv.Tx) error { return directory.SetMoveState(tx, "jansen", directory.MovedAway) })
		f.wantLogin("jansen", "set at the destination", customerAddr, "conflict: the account has moved")
		if err := f.auth.Validate(context.Background(), grant); mail.KindOf(err) != mail.Denied {
			t.Errorf("a session of the moved account gets %v", err)
		}
	})
}

func TestImportedPasswordIsRehashedAtFirstLogin(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.putSecret("jansen", "$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/", "")
		f.wantLogin("jansen", "fout", customerAddr, "denied")
		scheme := func() string {
			s, err := f.auth.deps.Secrets.Secret(relay.Client{Login: "jansen"})
			if err != nil {
				t.Fatal(err)
			}
			return s.Hash.Scheme()
		}
		if scheme() != "md5-crypt" {
			t.Errorf("after a wrong password it is kept by %s", scheme())
		}
		f.wantLogin("jansen", "password", customerAddr, "jansen")
		if scheme() != "argon2id" {
			t.Errorf("after a login it is kept by %s", scheme())
		}
		f.wantLogin("jansen", "password", customerAddr, "jansen")
	})
}

// Mail servers log in for every message, many at a time.
func TestServersThatLogInForEachMessageCostOneCheckEach(t *testing.T) {
	f := newFixture(t)
	const servers, messages = 5, 20
	for i := range servers {
		f.putAccount(mail.Login(fmt.Sprintf("a%d", i)))
		f.putSecret(fmt.Sprintf("a%d", i), pwhash.New(fmt.Sprintf("goed %d", i), []byte("0123456789abcdef")), "")
	}
	var wg sync.WaitGroup
	for i := range 10 * servers {
		wg.Go(func() {
			for range messages {
				f.wantLogin(fmt.Sprintf("a%d", i%servers), fmt.Sprintf("goed %d", i%servers), customerAddr, "a")
			}
		})
	}
	wg.Wait()
	// At most two checks of the same password can run at the same moment.
	if n := f.metricValue("auth_password_checks_total"); n < servers || n > 2*servers {
		t.Errorf("%v passwords were computed for %d logins by %d accounts", n, 10*servers*messages, servers)
	}
}

func TestLaggingNodeCatchesUpBeforeRejecting(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed oud")
		f.catchUp = func(context.Context) error { f.setPassword("jansen", "goed nieuw"); return nil }
		f.wantLogin("jansen", "goed nieuw", customerAddr, "jansen")
		f.catchUp = func(context.Context) error { return errors.New("no majority") }
		f.wantLogin("jansen", "fout", customerAddr, "unavailable")
	})
}

func TestADamagedSecretIsNoWrongPassword(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.putSecret("jansen", "$99$newer", "")
		f.wantLogin("jansen", "goed zo", customerAddr, "unavailable")
		f.apply(func(tx kv.Tx) error { return tx.Set([]byte("Ps/jansen\x00"), []byte("nonsense")) })
		f.wantLogin("jansen", "goed zo", customerAddr, "unavailable")
	})
}

func TestGuessingIsLimitedWithoutLockingOutCustomer(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPasswordForGuessing("jansen", "goed zo")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		guess := func(from netip.Addr, n int) (limited int) {
			for i := range n {
				if got := f.tryLogin("jansen", fmt.Sprintf("guess %s %d", from, i), from); strings.HasPrefix(got, "limit: too many wrong passwords; try again in") {
					limited++
				} else if !strings.HasPrefix(got, "denied") {
					t.Fatalf("a guess: %s", got)
				}
			}
			return limited
		}
		if n := guess(otherAddr, 100); n < 75 || f.metricValue("auth_rate_limited_total") != 1 || !strings.Contains(f.log.String(), "198.51.100.7/32") {
			t.Errorf("of 100 guesses from one address %d were refused unseen; alarms %v; log %s", n, f.metricValue("auth_rate_limited_total"), f.log.String())
		}
		// A neighboring address is not affected by the limit.
		f.wantLogin("jansen", "goed zo", netip.MustParseAddr("198.51.100.8"), "jansen")
		for i := range 100 {
			guess(netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}), 5)
		}
		if got := f.metricValue("auth_rate_limited_total"); got != 2 {
			t.Errorf("%v alarms after guesses from everywhere, want a second one", got)
		}
		time.Sleep(11 * time.Minute) // the cached acceptance has expired
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		time.Sleep(time.Hour)
		f.wantLogin("jansen", "goed zo", otherAddr, "jansen")
	})
}

// A phone that keeps retrying an old password must not lock out the customer on the same address.
func TestTheSameWrongPasswordCountsOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		for range 500 {
			f.wantLogin("jansen", "van vorig jaar", customerAddr, "denied")
		}
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		if n := f.metricValue("auth_password_checks_total"); n != 2 {
			t.Errorf("%v passwords were computed, want 2", n)
		}
	})
}

func TestTrustedNetworkIsNotRateLimited(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.cfg.Trusted = []string{"198.51.100.0/24"}
		f.auth.SetConfig(f.cfg)
		for i := range 300 {
			f.wantLogin("jansen", fmt.Sprint("guess ", i), otherAddr, "denied")
		}
	})
}
