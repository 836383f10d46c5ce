package auth

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/xdg-go/scram"
	"layeh.com/radius"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// concurrently runs n attempts at once, and counts the successes and the kinds of errors.
func concurrently(n int, attempt func(i int) error) (succeeded int, failed map[mail.Kind]int) {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = attempt(i) })
	}
	wg.Wait()
	failed = map[mail.Kind]int{}
	for _, err := range errs {
		if err == nil {
			succeeded++
		} else {
			failed[mail.KindOf(err)]++
		}
	}
	return succeeded, failed
}

// occupySlots takes all hashing slots for a second, so that concurrent attempts overlap.
func (f *fixture) occupySlots() {
	for range f.cfg.MaxChecks {
		free, err := f.auth.acquireHashSlot(f.t.Context())
		if err != nil {
			f.t.Fatal(err)
		}
		time.AfterFunc(time.Second, free)
	}
}

func (f *fixture) check(name, password string, from netip.Addr) error {
	_, err := f.auth.Check(f.t.Context(), name, password, from)
	return err
}

func TestConcurrentGuessesStopAtTheLimit(t *testing.T) {
	for name, c := range map[string]struct {
		from    func(i int) netip.Addr
		checked int
	}{
		"one address":    {func(int) netip.Addr { return otherAddr }, 20},
		"one /64":        {func(i int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i+1)) }, 20},
		"many addresses": {func(i int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf("2001:db8:%x::1", i+1)) }, 200},
	} {
		withFixture(t, func(f *fixture) {
			f.putSecret("jansen", quickHash, "")
			f.occupySlots()
			_, failed := concurrently(300, func(i int) error { return f.check("jansen", fmt.Sprint("guess ", i), c.from(i)) })
			if failed[mail.Denied] != c.checked || failed[mail.Limit] != 300-c.checked {
				t.Errorf("%s: %v, want %d denied and the rest limited", name, failed, c.checked)
			}
			if c.checked == 20 {
				f.wantLogin("jansen", "password", customerAddr, "jansen")
			}
			if n := len(f.auth.limiter.reserved) + len(f.auth.attempts.used) + len(f.auth.hashShares.used); n != 0 {
				t.Errorf("%s: %d reservations are left", name, n)
			}
		})
	}
}

// quickHash is a cheap hash of "password".
const quickHash = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="

func TestConcurrentCorrectLoginsAllSucceed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.cfg.MaxFailures, f.cfg.CacheTTL = 3, 0
		f.auth.SetConfig(f.cfg)
		for i := range 10 {
			f.putAccount(mail.Login(fmt.Sprint("a", i)))
			f.setPassword(fmt.Sprint("a", i), "goed zo")
		}
		f.wantLogin("a0", "typo", customerAddr, "denied")
		f.wantLogin("a1", "typo", customerAddr, "denied")
		f.occupySlots()
		if n, failed := concurrently(50, func(i int) error { return f.check(fmt.Sprint("a", i%10), "goed zo", customerAddr) }); n != 50 {
			t.Errorf("%d of 50 logins succeeded: %v", n, failed)
		}
	})
}

func TestCachedPasswordCannotBeGuessedOverTheLimit(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		for _, from := range []netip.Addr{otherAddr, customerAddr} {
			concurrently(25, func(i int) error { return f.check("nobody", fmt.Sprint(from, i), from) })
		}
		f.wantLogin("jansen", "goed zo", otherAddr, "limit")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
	})
}

func TestGuessesAgainstCachedPasswordAreBoundedAtKnownAddress(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPasswordForGuessing("jansen", "goed zo")
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		concurrently(300, func(i int) error { return f.check("jansen", fmt.Sprint("guess ", i), customerAddr) })
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		for i := range 2000 {
			f.wantLogin("jansen", fmt.Sprint("more ", i), customerAddr, "limit")
		}
		f.wantLogin("jansen", "goed zo", customerAddr, "limit")
		time.Sleep(time.Minute)
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
	})
}

func TestScramProofsAreLimitedAfterTheChallenge(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		client, err := scram.SHA256.NewClient("jansen", "guess", "")
		if err != nil {
			t.Fatal(err)
		}
		var finish []func() error
		for range 30 {
			x, _ := f.auth.Begin(f.t.Context(), "SCRAM-SHA-256", otherAddr)
			conv := client.NewConversation()
			first, _ := conv.Step("")
			challenge, _, _ := x.Next([]byte(first))
			clientProof, err := conv.Step(string(challenge))
			if err != nil {
				t.Fatal(err)
			}
			finish = append(finish, func() error { _, _, err := x.Next([]byte(clientProof)); return err })
		}
		if _, failed := concurrently(30, func(i int) error { return finish[i]() }); failed[mail.Denied] != 20 || failed[mail.Limit] != 10 {
			t.Errorf("%v, want 20 denied and 10 limited", failed)
		}
	})
}

func TestWrongCodesCountAsWrongPasswords(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		_, failed := concurrently(50, func(int) error {
			return f.auth.CheckCode(f.t.Context(), "person/marloes", otherAddr, func() error {
				time.Sleep(time.Second)
				return mail.Fail(mail.Denied, "wrong code")
			})
		})
		if failed[mail.Denied] != 20 || failed[mail.Limit] != 30 {
			t.Errorf("%v, want 20 denied and 30 limited", failed)
		}
		f.wantLogin("jansen", "goed zo", otherAddr, "limit")
	})
}

func TestAnAbandonedRadiusRequestCountsAsAGuess(t *testing.T) {
	f := newFixture(t)
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	f.useRadius(RadiusServer{Secret: "s3cret", Address: f.startRadiusServer(func(*radius.Packet) (*radius.Packet, bool) {
		hangUp()
		return nil, false
	})})
	if _, err := f.auth.Check(ctx, "jansen", "guess", otherAddr); mail.KindOf(err) != mail.Unavailable {
		t.Fatal(err)
	}
	if remaining, _ := f.auth.RemainingAttempts("jansen", otherAddr); remaining != 19 {
		t.Errorf("%d attempts are left, want 19", remaining)
	}
}

func TestNoNetworkOrImportedHashTakesAllHashingSlots(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.putAccount("piet")
		f.putSecret("piet", quickHash, "")
		for name, from := range map[string]func(i int) netip.Addr{
			"jansen": func(int) netip.Addr { return otherAddr },
			"piet":   func(i int) netip.Addr { return netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}) },
		} {
			id, _ := f.auth.lookup(name)
			var wg sync.WaitGroup
			var hashing atomic.Int32
			for i := range 5 {
				wg.Go(func() {
					if free, err := f.auth.acquireClientHashSlot(f.t.Context(), &id, from(i)); err == nil {
						hashing.Add(1)
						time.Sleep(time.Second)
						free()
					}
				})
			}
			synctest.Wait()
			if n := hashing.Load(); n != 1 {
				t.Errorf("%s has %d of 2 slots", name, n)
			}
			wg.Wait()
		}
	})
}

func TestAFailedLoginNamesOnlyWhatExists(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.setPassword("jansen/exchange", "goed geheim")
		for name, want := range map[string]relay.Client{
			"hunter2": {}, "hunter2@else.example": {}, "hunter2/x": {}, "qz": {},
			"jansen/hunter2": {Login: "jansen"}, "jansen": {Login: "jansen"}, "jansen/exchange": {Login: "jansen", Server: "exchange"},
		} {
			for mechanism, response := range map[string]string{"PLAIN": "\x00" + name + "\x00wrong", "CRAM-MD5": name + " 00"} {
				x, _ := f.auth.ForATRN().Begin(f.t.Context(), mechanism, customerAddr)
				x.Next(nil)
				_, _, err := x.Next([]byte(response))
				output := fmt.Sprint(x.Client(), err)
				if mail.KindOf(err) != mail.Denied || strings.Contains(output, "hunter2") || strings.Contains(output, "qz") || mechanism == "PLAIN" && x.Client() != want {
					t.Errorf("%s as %s: %s", mechanism, name, output)
				}
			}
		}
	})
}

func TestASendingSecretGivesNoFurtherGuessesAtTheMainPassword(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed 1")
		f.setPassword("jansen/office", "goed office")
		f.login("jansen/office", "goed office")
		for name, want := range map[string]int{"jansen": f.cfg.MaxFailures, "jansen/office": f.cfg.MaxFailures * limitMultiplier} {
			id, err := f.auth.lookup(name)
			if remaining, _ := f.auth.limiter.remaining(f.auth.settings.Load(), &id, customerAddr); err != nil || remaining != want {
				f.t.Errorf("%s has %d tries (%v), want %d", name, remaining, err, want)
			}
		}
	})
}
