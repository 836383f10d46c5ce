package delivery

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/test/tier"
)

const late = "550 5.1.10 RESOLVER.ADR.RecipientNotFound; Recipient not found by SMTP address lookup"

// findsLate takes every name, and refuses a message behind its text if one of them is nobody's.
func findsLate(reply string) func(*mxConn, *arrived) string {
	return func(_ *mxConn, a *arrived) string {
		if slices.ContainsFunc(a.to, func(to string) bool { return strings.HasPrefix(to, "<nobody") }) {
			return reply
		}
		return "250 2.6.0 Queued mail for delivery"
	}
}

// told counts how often each recipient has got a message, and gives those who were returned.
func (w *world) told(m *mx, body string) (got map[string]int, returned []string) {
	got = map[string]int{}
	for _, a := range m.got() {
		for _, to := range a.to {
			if strings.TrimSpace(a.body) == body {
				got[strings.Trim(to, "<>")]++
			}
		}
	}
	for _, o := range w.owed() {
		for _, to := range o.To {
			returned = append(returned, string(to.Address))
		}
	}
	slices.Sort(returned)
	return got, returned
}

// One typing error among the recipients must not cost the others their mail, nor teach anybody that
// they do not exist.
func TestAServerThatFindsOutTooLateWhoExists(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		p := &pupil{}
		w.pusher.Learner = p
		m.final = findsLate(late)
		w.jansen(m)
		w.dir.put("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Filtered: true})
		w.mail("jansen", "hello\r\n", "anna@jansen.example")
		w.pass(time.Minute)
		w.mail("jansen", "to four\r\n", "anna@jansen.example", "nobody@jansen.example", "piet@jansen.example", "els@jansen.example")
		w.pass(time.Minute)
		if left := w.left(jansensQueue, 1); !strings.HasPrefix(left[0].To[0].LastReply.Text, session.AfterText) || len(w.owed()) != 0 {
			t.Fatalf("%+v", left)
		}
		w.pass(25 * time.Minute)
		if got, back := w.told(m, "to four"); got["anna@jansen.example"] != 1 || got["piet@jansen.example"] != 1 || got["els@jansen.example"] != 1 || len(got) != 3 {
			t.Errorf("half an hour later they have %v, and %v are returned", got, back)
		}
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 0)
		if _, back := w.told(m, "to four"); !slices.Equal(back, []string{"nobody@jansen.example"}) || w.owed()[0].To[0].Reply.String() != late {
			t.Errorf("returned: %v, %+v", back, w.owed())
		}
		if p.mu.Lock(); slices.ContainsFunc(p.told, func(s string) bool { return strings.HasSuffix(s, "550") }) {
			t.Errorf("somebody is told: %q", p.told)
		}
		p.mu.Unlock()
	})
}

// What is said of the sender or the text is the same for all: it would be refused to each of them, too.
func TestAMessageThatIsRefusedForItselfStaysWhole(t *testing.T) {
	for _, reply := range []string{"550 5.7.1 Message rejected as spam by Content Filtering.", "552 5.3.4 Message size exceeds fixed maximum message size", "554 5.6.0 Message contains NUL characters",
		"550 Verification failed for <anna@example.net>; No such user here; Sender verify failed", "550 5.1.1 the sender's address: user unknown"} {
		story(t, func(t *testing.T, w *world) {
			m := &mx{offers: allOffers, final: findsLate(reply)}
			w.jansen(m)
			w.mail("jansen", "hello\r\n")
			w.pass(time.Minute)
			w.mail("jansen", "to three\r\n", "anna@jansen.example", "nobody@jansen.example", "piet@jansen.example")
			w.pass(4 * time.Hour) // a server that knows nobody is believed after some attempts
			w.left(jansensQueue, 0)
			_, back := w.told(m, "to three")
			if said := m.said(); len(back) != 3 || strings.Count(said, "RCPT") != 1+3*(strings.Count(said, "MAIL")-1) {
				t.Errorf("%s: returned to %v after\n%s", reply, back, said)
			}
		})
	}
}

// Whatever such a server is like: who exists gets the mail once, the others are returned, it ends, and
// does not cost hundreds of texts.
func TestManyServersThatFindOutTooLate(t *testing.T) {
	tier.NoRace(t)
	for seed := range uint64(42) {
		chance := rand.New(rand.NewPCG(seed, 77))
		n := 2 + chance.IntN(1+int(seed)*3)
		unknown := 1 + chance.IntN(min(n, 1+int(seed)/4))
		if seed >= 40 { // somebody guesses names
			n = 100 + 900*int(seed-40)
			unknown = n
		}
		hangsUp, knownBefore, dies := chance.IntN(4) == 0, chance.IntN(4) > 0, chance.IntN(3) == 0
		about := fmt.Sprintf("seed %d: %d of %d are unknown, it hangs up: %v, it took mail before: %v, this node dies: %v", seed, unknown, n, hangsUp, knownBefore, dies)
		story(t, func(t *testing.T, w *world) {
			texts := 0
			m := &mx{offers: allOffers}
			refuse := findsLate(late)
			m.final = func(c *mxConn, a *arrived) string {
				texts++
				r := refuse(c, a)
				if hangsUp && r[0] == '5' {
					c.say(r)
					return "drop"
				}
				return r
			}
			w.jansen(m)
			if knownBefore {
				w.mail("jansen", "hello\r\n")
				w.pass(time.Minute)
			}
			var to, good, bad []string
			for i := range n {
				if i < unknown {
					bad = append(bad, fmt.Sprintf("nobody%d@jansen.example", i))
				} else {
					good = append(good, fmt.Sprintf("u%d@jansen.example", i))
				}
			}
			to = slices.Concat(good, bad)
			chance.Shuffle(len(to), func(i, j int) { to[i], to[j] = to[j], to[i] })
			w.mail("jansen", "x\r\n", to...)
			served := time.Duration(0)
			for hour := range 5 * 24 {
				w.pass(time.Hour)
				if got, _ := w.told(m, "x"); len(got) == len(good) && served == 0 {
					served = time.Duration(hour+1) * time.Hour
				}
				if dies && hour == 0 {
					w.restart()
				}
				if len(w.messages(jansensQueue)) == 0 {
					break
				}
				if len(good) == 0 && hour == 2 { // the server may not have its users yet; see TestManyRecipientsWaitForTheirDomainAfterData
					w.skip(session.EmptyDomainGrace)
				}
			}
			got, back := w.told(m, "x")
			for _, g := range good {
				if got[g] != 1 {
					t.Errorf("%s\n%s has it %d times; returned: %v", about, g, got[g], back)
				}
			}
			left := w.messages(jansensQueue)
			if unsure := !knownBefore && len(good) == 0; !unsure && (len(left) != 0 || len(back) != unknown) {
				t.Errorf("%s\n%d are returned, and %d messages left", about, len(back), len(left))
			}
			if texts > session.MaxShared+20 || unknown == 1 && served > time.Hour {
				t.Errorf("%s\nit was sent %d texts, and who exists had it after %s", about, texts, served)
			}

		})
	}
}

// Such a server was short of room for a weekend, or is that of one domain alone, of which nothing is known: those who
// exist get their mail all the same.
func TestNobodyIsReturnedForOthersWhateverWasBefore(t *testing.T) {
	tier.NoRace(t)
	for _, c := range []struct {
		n, unknown     int
		weekend, alone bool
	}{{11, 1, true, false}, {40, 20, false, true}, {100, 50, false, false}, {100, 50, false, true}} {
		story(t, func(t *testing.T, w *world) {
			m := &mx{offers: allOffers, final: findsLate(late)}
			var full atomic.Bool
			m.script = func(_ *mxConn, line string) (string, bool) {
				return "452 4.3.1 Insufficient system resources", full.Load() && strings.HasPrefix(line, "MAIL")
			}
			w.jansen(m)
			if c.alone {
				w.dir.domain("jansen.example", "jansen", directory.Route{Host: "192.0.2.10"})
			} else {
				w.mail("jansen", "hello\r\n")
				w.pass(time.Minute)
			}
			var to []string
			for i := range c.n {
				to = append(to, fmt.Sprintf("%s%d@jansen.example", map[bool]string{true: "nobody", false: "u"}[i < c.unknown], i))
			}
			full.Store(c.weekend)
			w.mail("jansen", "x\r\n", to...)
			if c.weekend {
				w.pass(48 * time.Hour)
				full.Store(false)
			}
			w.pass(8 * 24 * time.Hour)
			w.left(jansensQueue, 0)
			if got, back := w.told(m, "x"); len(got) != c.n-c.unknown || len(back) != c.unknown {
				t.Errorf("%+v: %d have it, and %d are returned", c, len(got), len(back))
			}
		})
	}
}
