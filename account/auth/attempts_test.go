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
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { errs[i] = attempt(i) })
	}
	all.Wait()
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
func (w *world) occupySlots() {
	for range w.cfg.Checks {
		free, err := w.desk.place(w.t.Context())
		if err != nil {
			w.t.Fatal(err)
		}
		time.AfterFunc(time.Second, free)
	}
}

func (w *world) check(name, password string, from netip.Addr) error {
	_, err := w.desk.Check(w.t.Context(), name, password, from)
	return err
}

func TestConcurrentGuessesStopAtTheLimit(t *testing.T) {
	for name, c := range map[string]struct {
		from    func(i int) netip.Addr
		checked int
	}{
		"one address":    {func(int) netip.Addr { return away }, 20},
		"one /64":        {func(i int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i+1)) }, 20},
		"many addresses": {func(i int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf("2001:db8:%x::1", i+1)) }, 200},
	} {
		in(t, func(w *world) {
			w.keep("jansen", quickHash, "")
			w.occupySlots()
			_, failed := concurrently(300, func(i int) error { return w.check("jansen", fmt.Sprint("guess ", i), c.from(i)) })
			if failed[mail.Denied] != c.checked || failed[mail.Limit] != 300-c.checked {
				t.Errorf("%s: %v, want %d denied and the rest limited", name, failed, c.checked)
			}
			if c.checked == 20 {
				w.want("jansen", "password", home1, "jansen")
			}
			if n := len(w.desk.guesses.reserved) + len(w.desk.attempts.used) + len(w.desk.hashing.used); n != 0 {
				t.Errorf("%s: %d reservations are left", name, n)
			}
		})
	}
}

// quickHash is a cheap hash of "password".
const quickHash = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="

func TestConcurrentCorrectLoginsAllSucceed(t *testing.T) {
	in(t, func(w *world) {
		w.cfg.Guesses, w.cfg.Remember = 3, 0
		w.desk.SetConfig(w.cfg)
		for i := range 10 {
			w.account(mail.Login(fmt.Sprint("a", i)))
			w.password(fmt.Sprint("a", i), "goed zo")
		}
		w.want("a0", "typo", home1, "denied")
		w.want("a1", "typo", home1, "denied")
		w.occupySlots()
		if n, failed := concurrently(50, func(i int) error { return w.check(fmt.Sprint("a", i%10), "goed zo", home1) }); n != 50 {
			t.Errorf("%d of 50 logins succeeded: %v", n, failed)
		}
	})
}

func TestARememberedPasswordCannotBeGuessedOverTheLimit(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.want("jansen", "goed zo", home1, "jansen")
		for _, from := range []netip.Addr{away, home1} {
			concurrently(25, func(i int) error { return w.check("nobody", fmt.Sprint(from, i), from) })
		}
		w.want("jansen", "goed zo", away, "limit")
		w.want("jansen", "goed zo", home1, "jansen")
	})
}

func TestGuessesAgainstARememberedPasswordAreBoundedAtHome(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.want("jansen", "goed zo", home1, "jansen")
		concurrently(300, func(i int) error { return w.check("jansen", fmt.Sprint("guess ", i), home1) })
		w.want("jansen", "goed zo", home1, "jansen")
		for i := range 2000 {
			w.want("jansen", fmt.Sprint("more ", i), home1, "limit")
		}
		w.want("jansen", "goed zo", home1, "limit")
		time.Sleep(time.Minute)
		w.want("jansen", "goed zo", home1, "jansen")
	})
}

func TestScramProofsAreLimitedAfterTheChallenge(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		client, err := scram.SHA256.NewClient("jansen", "guess", "")
		if err != nil {
			t.Fatal(err)
		}
		var finish []func() error
		for range 30 {
			x, _ := w.desk.Begin(w.t.Context(), "SCRAM-SHA-256", away)
			talk := client.NewConversation()
			first, _ := talk.Step("")
			challenge, _, _ := x.Next([]byte(first))
			proof, err := talk.Step(string(challenge))
			if err != nil {
				t.Fatal(err)
			}
			finish = append(finish, func() error { _, _, err := x.Next([]byte(proof)); return err })
		}
		if _, failed := concurrently(30, func(i int) error { return finish[i]() }); failed[mail.Denied] != 20 || failed[mail.Limit] != 10 {
			t.Errorf("%v, want 20 denied and 10 limited", failed)
		}
	})
}

func TestWrongCodesCountAsWrongPasswords(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		_, failed := concurrently(50, func(int) error {
			return w.desk.CheckCode(w.t.Context(), "person/marloes", away, func() error {
				time.Sleep(time.Second)
				return mail.Fail(mail.Denied, "wrong code")
			})
		})
		if failed[mail.Denied] != 20 || failed[mail.Limit] != 30 {
			t.Errorf("%v, want 20 denied and 30 limited", failed)
		}
		w.want("jansen", "goed zo", away, "limit")
	})
}

func TestAnAbandonedRadiusRequestCountsAsAGuess(t *testing.T) {
	w := newWorld(t)
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	w.asksRadius(RadiusServer{Secret: "s3cret", Address: accessServer(t, func(*radius.Packet) (*radius.Packet, bool) {
		hangUp()
		return nil, false
	})})
	w.cfg.Radius.Timeout = time.Minute
	w.desk.SetConfig(w.cfg)
	if _, err := w.desk.Check(ctx, "jansen", "guess", away); mail.KindOf(err) != mail.Unavailable {
		t.Fatal(err)
	}
	if left, _ := w.desk.Tries("jansen", away); left != 19 {
		t.Errorf("%d attempts are left, want 19", left)
	}
}

func TestNoNetworkOrImportedHashTakesAllHashingSlots(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.account("piet")
		w.keep("piet", quickHash, "")
		for name, from := range map[string]func(i int) netip.Addr{
			"jansen": func(int) netip.Addr { return away },
			"piet":   func(i int) netip.Addr { return netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}) },
		} {
			who, _ := w.desk.find(name)
			var all sync.WaitGroup
			var hashing atomic.Int32
			for i := range 5 {
				all.Go(func() {
					if free, err := w.desk.hashSlot(w.t.Context(), &who, from(i)); err == nil {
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
			all.Wait()
		}
	})
}

func TestAFailedLoginNamesOnlyWhatExists(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed zo")
		w.password("jansen/exchange", "goed geheim")
		for name, want := range map[string]relay.Client{
			"hunter2": {}, "hunter2@else.example": {}, "hunter2/x": {}, "qz": {},
			"jansen/hunter2": {Login: "jansen"}, "jansen": {Login: "jansen"}, "jansen/exchange": {Login: "jansen", Server: "exchange"},
		} {
			for mechanism, response := range map[string]string{"PLAIN": "\x00" + name + "\x00wrong", "CRAM-MD5": name + " 00"} {
				x, _ := w.desk.Turning().Begin(w.t.Context(), mechanism, home1)
				x.Next(nil)
				_, _, err := x.Next([]byte(response))
				said := fmt.Sprint(x.Client(), err)
				if mail.KindOf(err) != mail.Denied || strings.Contains(said, "hunter2") || strings.Contains(said, "qz") || mechanism == "PLAIN" && x.Client() != want {
					t.Errorf("%s as %s: %s", mechanism, name, said)
				}
			}
		}
	})
}

func TestASendingSecretGivesNoFurtherGuessesAtTheMainPassword(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen", "goed 1")
		w.password("jansen/office", "goed office")
		w.login("jansen/office", "goed office")
		for name, want := range map[string]int{"jansen": w.cfg.Guesses, "jansen/office": w.cfg.Guesses * more} {
			who, err := w.desk.find(name)
			if left, _ := w.desk.guesses.left(w.desk.set.Load(), &who, home1); err != nil || left != want {
				w.t.Errorf("%s has %d tries (%v), want %d", name, left, err, want)
			}
		}
	})
}
