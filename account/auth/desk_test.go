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

func TestNamesAsPeopleTypeThem(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.password("jansen/exchange", "goed geheim")
		for _, name := range []string{"jansen", "JANSEN", " Jansen ", "jansen@provider.example", "info-jansen@PROVIDER.example",
			"piet@jansen.example", `PROVIDER\jansen`, "jansen@adsl.elsewhere.example"} {
			w.want(name, "goed zo", home1, "jansen")
		}
		for _, name := range []string{"jansen/exchange", "Jansen/Exchange", "jansen/exchange@provider.example"} {
			w.want(name, "goed geheim", home1, "jansen/exchange")
		}
		for _, name := range []string{"", "/", "@", "jansen/", "piet", "piet@provider.example", "jansen/office", "jansen/a/b", "jan sen", strings.Repeat("j", 5000)} {
			if name != "jansen/" { // an empty server is the account
				w.want(name, "goed zo", home1, "denied")
			}
		}
		w.want("jansen", "goed geheim", home1, "denied: wrong password for jansen")
		w.want("jansen/exchange", "goed zo", home1, "denied")
		w.want("jansen", "", home1, "denied")
	})
}

// Why no mail of a customer's server leaves is to be known here, too. Strangers who make up names or guess at
// accounts must not cause alarm.
func TestAServerWithAWrongPasswordIsToldOf(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.password("jansen/exchange", "goed geheim")
		for _, name := range []string{"jansen", "jansen/office", "piet/exchange", "jansen/exchange"} {
			w.want(name, "van vorig jaar", home1, "denied")
		}
		w.want("jansen/exchange", "goed geheim", home1, "jansen/exchange")
		if len(w.wrong) != 1 || w.wrong[0] != "jansen/exchange" {
			t.Errorf("told of %q", w.wrong)
		}
	})
}

// One password, as browsers, Macs and older mail programs send it, and as older systems kept it.
func TestAPasswordIsTheSameInAllLetters(t *testing.T) {
	in(t, func(w *world) {
		ways := []string{"M\u00fcsst \u20ac5 goed", "Mu\u0308sst \u20ac5 goed", "M\xfcsst \x805 goed"}
		for _, set := range ways {
			kept, err := w.desk.Keep(w.t.Context(), set, false, false)
			if err != nil {
				t.Fatal(err)
			}
			w.keep("jansen", kept, "")
			for _, sent := range ways {
				w.want("jansen", sent, home1, "jansen")
			}
		}
		w.want("jansen", "Musst \u20ac5 goed", home1, "denied")
		w.keep("jansen", "{SHA}Zp1lti/c0rEmCTdApsFx8y8FeOU=", "") // brought from a system that had the letters of Windows
		w.want("jansen", ways[0], home1, "jansen")
		w.want("jansen", ways[2], home1, "jansen") // and now it is kept as ours are
	})
}

func TestAPasswordThatIsChangedOrTakenCountsAtOnce(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.want("jansen", "goed zo", home1, "jansen")
		w.want("jansen", "goed nieuw", home1, "denied")
		w.password("jansen", "goed nieuw")
		w.want("jansen", "goed zo", home1, "denied")
		w.want("jansen", "goed nieuw", home1, "jansen")
		w.apply(func(tx kv.Tx) error { return credentials.Remove{Login: "jansen"}.Apply(tx) })
		w.want("jansen", "goed nieuw", home1, "denied")
	})
}

// Somebody who gets the login of a customer that has left does not get his password with it.
func TestANewAccountHasNothingOfAnOldOneOfItsName(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.want("jansen", "goed zo", home1, "jansen")
		time.Sleep(time.Hour)
		w.apply(func(tx kv.Tx) error {
			now := mail.At(time.Now())
			return errors.Join(directory.RemoveDomain{Name: "jansen.example"}.Apply(tx, now), directory.RemoveAccount{Login: "jansen"}.Apply(tx, now))
		})
		w.want("jansen", "goed zo", home1, "denied")
		w.account("jansen")
		w.want("jansen", "goed zo", home1, "denied")
	})
}

// Only who knows the password hears that an account is closed.
func TestAClosedAccountCannotSignIn(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.want("jansen", "goed zo", home1, "jansen")
		w.account("jansen", func(a *directory.Account) { a.Inactive = "bill not paid" })
		w.want("jansen", "goed zo", home1, "denied: account jansen is disabled: bill not paid")
		w.want("jansen", "fout", home1, "denied: wrong password")
	})
}

func TestAPasswordFromElsewhereIsKeptAsOurOwnAfterTheFirstLogin(t *testing.T) {
	in(t, func(w *world) {
		w.keep("jansen", "$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/", "")
		w.want("jansen", "fout", home1, "denied")
		form := func() string {
			s, err := w.desk.deps.Secrets.Secret(relay.Client{Login: "jansen"})
			if err != nil {
				t.Fatal(err)
			}
			return s.Hash.Form()
		}
		if form() != "md5-crypt" {
			t.Errorf("after a wrong password it is kept by %s", form())
		}
		w.want("jansen", "password", home1, "jansen")
		if form() != "argon2id" {
			t.Errorf("after a login it is kept by %s", form())
		}
		w.want("jansen", "password", home1, "jansen")
	})
}

// Mail servers log in for every message, many at a time.
func TestServersThatLogInForEachMessageCostOneCheckEach(t *testing.T) {
	w := newWorld(t)
	const servers, messages = 5, 20
	for i := range servers {
		w.account(mail.Login(fmt.Sprintf("a%d", i)))
		w.keep(fmt.Sprintf("a%d", i), pwhash.New(fmt.Sprintf("goed %d", i), []byte("0123456789abcdef")), "")
	}
	var all sync.WaitGroup
	for i := range 10 * servers {
		all.Go(func() {
			for range messages {
				w.want(fmt.Sprintf("a%d", i%servers), fmt.Sprintf("goed %d", i%servers), home1, "a")
			}
		})
	}
	all.Wait()
	// At most two checks of the same password can run at the same moment.
	if n := w.count("signin_checks_total"); n < servers || n > 2*servers {
		t.Errorf("%v passwords were computed for %d logins by %d accounts", n, 10*servers*messages, servers)
	}
}

func TestANodeThatIsBehindAsksTheOthersBeforeItSaysNo(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed oud")
		w.fresh = func(context.Context) error { w.password("jansen", "goed nieuw"); return nil }
		w.want("jansen", "goed nieuw", home1, "jansen")
		w.fresh = func(context.Context) error { return errors.New("no majority") }
		w.want("jansen", "fout", home1, "unavailable")
	})
}

func TestADamagedSecretIsNoWrongPassword(t *testing.T) {
	in(t, func(w *world) {
		w.keep("jansen", "$99$newer", "")
		w.want("jansen", "goed zo", home1, "unavailable")
		w.apply(func(tx kv.Tx) error { return tx.Set([]byte("Ps/jansen\x00"), []byte("nonsense")) })
		w.want("jansen", "goed zo", home1, "unavailable")
	})
}

func TestWhoGuessesWaitsAndTheCustomerDoesNot(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.want("jansen", "goed zo", home1, "jansen")
		refused := func(from netip.Addr, n int) (slowed int) {
			for i := range n {
				if got := w.asks("jansen", fmt.Sprintf("guess %s %d", from, i), from); strings.HasPrefix(got, "limit: too many wrong passwords; try again in") {
					slowed++
				} else if !strings.HasPrefix(got, "denied") {
					t.Fatalf("a guess: %s", got)
				}
			}
			return slowed
		}
		if n := refused(away, 100); n < 75 || w.count("signin_guessing_total") != 1 || !strings.Contains(w.log.String(), "198.51.100.7/32") {
			t.Errorf("of 100 guesses from one address %d were refused unseen; alarms %v; log %s", n, w.count("signin_guessing_total"), w.log.String())
		}
		// The right password is not looked at from there either, but later it is.
		w.want("jansen", "goed zo", netip.MustParseAddr("198.51.100.8"), "jansen")
		for i := range 100 {
			refused(netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}), 5)
		}
		if got := w.count("signin_guessing_total"); got != 2 {
			t.Errorf("%v alarms after guesses from everywhere, want a second one", got)
		}
		time.Sleep(11 * time.Minute) // nothing is remembered as right any more
		w.want("jansen", "goed zo", home1, "jansen")
		time.Sleep(time.Hour)
		w.want("jansen", "goed zo", away, "jansen")
	})
}

// A telephone with last year's password tries for ever, and the customer beside it must get in.
func TestTheSameWrongPasswordCountsOnce(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		for range 500 {
			w.want("jansen", "van vorig jaar", home1, "denied")
		}
		w.want("jansen", "goed zo", home1, "jansen")
		if n := w.count("signin_checks_total"); n != 2 {
			t.Errorf("%v passwords were computed, want 2", n)
		}
	})
}

func TestAWebmailServerIsNotMadeToWait(t *testing.T) {
	in(t, func(w *world) {
		w.cfg.Trusted = []string{"198.51.100.0/24"}
		w.desk.SetConfig(w.cfg)
		for i := range 300 {
			w.want("jansen", fmt.Sprint("guess ", i), away, "denied")
		}
	})
}
