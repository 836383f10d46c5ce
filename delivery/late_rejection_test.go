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
	"bsmtpd/delivery/plan"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/rejection"
	"bsmtpd/test/tier"
)

const lateRejection = "550 5.1.10 RESOLVER.ADR.RecipientNotFound; Recipient not found by SMTP address lookup"

// rejectAfterData returns an onData function that rejects a message with reply if any recipient starts with
// "nobody".
func rejectAfterData(reply string) func(*mxConn, *receivedMessage) string {
	return func(_ *mxConn, a *receivedMessage) string {
		if slices.ContainsFunc(a.to, func(to string) bool { return strings.HasPrefix(to, "<nobody") }) {
			return reply
		}
		return "250 2.6.0 Queued mail for delivery"
	}
}

// outcomes returns how often each recipient received the message with the given body, and the recipients that
// bounced.
func (f *fixture) outcomes(m *fakeMX, body string) (got map[string]int, bounced []string) {
	got = map[string]int{}
	for _, a := range m.received() {
		for _, to := range a.to {
			if strings.TrimSpace(a.body) == body {
				got[strings.Trim(to, "<>")]++
			}
		}
	}
	for _, o := range f.pendingDSNs() {
		for _, to := range o.To {
			bounced = append(bounced, string(to.Address))
		}
	}
	slices.Sort(bounced)
	return got, bounced
}

// One mistyped recipient must not make the others bounce or be cached as unknown.
func TestUnknownUserRejectedAfterData(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		cache := &fakeRecipientCache{}
		f.scheduler.RecipientCache = cache
		m.onData = rejectAfterData(lateRejection)
		f.addCustomer(m)
		f.dir.putAccount("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Filtered: true})
		f.enqueueFor("jansen", "hello\r\n", "anna@jansen.example")
		f.advance(time.Minute)
		f.enqueueFor("jansen", "to four\r\n", "anna@jansen.example", "nobody@jansen.example", "piet@jansen.example", "els@jansen.example")
		f.advance(time.Minute)
		if left := f.wantQueued(customerQueue, 1); left[0].To[0].Deferral.LateRejections != 1 || len(f.pendingDSNs()) != 0 {
			t.Fatalf("%+v", left)
		}
		f.advance(25 * time.Minute)
		if got, bounced := f.outcomes(m, "to four"); got["anna@jansen.example"] != 1 || got["piet@jansen.example"] != 1 || got["els@jansen.example"] != 1 || len(got) != 3 {
			t.Errorf("half an hour later they have %v, and %v are returned", got, bounced)
		}
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 0)
		if _, bounced := f.outcomes(m, "to four"); !slices.Equal(bounced, []string{"nobody@jansen.example"}) || f.pendingDSNs()[0].To[0].Reply.String() != lateRejection {
			t.Errorf("returned: %v, %+v", bounced, f.pendingDSNs())
		}
		if cache.mu.Lock(); slices.ContainsFunc(cache.recorded, func(s string) bool { return strings.HasSuffix(s, "550") }) {
			t.Errorf("unexpectedly recorded: %q", cache.recorded)
		}
		cache.mu.Unlock()
	})
}

// A rejection of the sender or content applies to all recipients, so they are not split.
func TestAMessageThatIsRefusedForItselfStaysWhole(t *testing.T) {
	for _, reply := range []string{"550 5.7.1 Message rejected as spam by Content Filtering.", "552 5.3.4 Message size exceeds fixed maximum message size", "554 5.6.0 Message contains NUL characters",
		"550 Verification failed for <anna@example.net>; No such user here; Sender verify failed", "550 5.1.1 the sender's address: user unknown"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			m := &fakeMX{extensions: allExtensions, onData: rejectAfterData(reply)}
			f.addCustomer(m)
			f.enqueueFor("jansen", "hello\r\n")
			f.advance(time.Minute)
			f.enqueueFor("jansen", "to three\r\n", "anna@jansen.example", "nobody@jansen.example", "piet@jansen.example")
			f.advance(time.Minute)
			f.deliverOther("info")
			f.advance(time.Hour)
			f.wantQueued(customerQueue, 0)
			_, bounced := f.outcomes(m, "to three")
			if transcript := m.transcript(); len(bounced) != 3 || strings.Count(transcript, "RCPT") != 2+3*(strings.Count(transcript, "MAIL")-2) {
				t.Errorf("%s: returned to %v after\n%s", reply, bounced, transcript)
			}
		})
	}
}

// In every scenario, valid recipients must receive the message once and the others must bounce. Splitting must end
// within a bounded number of transmissions.
func TestRandomRejectionsAfterData(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for seed := range uint64(42) {
		rng := rand.New(rand.NewPCG(seed, 77))
		n := 2 + rng.IntN(1+int(seed)*3)
		unknown := 1 + rng.IntN(min(n, 1+int(seed)/4))
		if seed >= 40 { // a dictionary attack
			n = 100 + 900*int(seed-40)
			unknown = n
		}
		disconnects, knownBefore, restarts := rng.IntN(4) == 0, rng.IntN(4) > 0, rng.IntN(3) == 0
		desc := fmt.Sprintf("seed %d: %d of %d are unknown, it hangs up: %v, it took mail before: %v, this node dies: %v", seed, unknown, n, disconnects, knownBefore, restarts)
		withFixture(t, func(t *testing.T, f *fixture) {
			transmissions := 0
			m := &fakeMX{extensions: allExtensions}
			refuse := rejectAfterData(lateRejection)
			m.onData = func(c *mxConn, a *receivedMessage) string {
				if a.body != "good\r\n" {
					transmissions++
				}
				r := refuse(c, a)
				if disconnects && r[0] == '5' {
					c.reply(r)
					return "drop"
				}
				return r
			}
			f.addCustomer(m)
			if knownBefore {
				f.enqueueFor("jansen", "hello\r\n")
				f.advance(time.Minute)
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
			rng.Shuffle(len(to), func(i, j int) { to[i], to[j] = to[j], to[i] })
			f.enqueueFor("jansen", "x\r\n", to...)
			deliveredAfter := time.Duration(0)
			for hour := range 5 * 24 {
				f.advance(time.Hour)
				if got, _ := f.outcomes(m, "x"); len(got) == len(good) && deliveredAfter == 0 {
					deliveredAfter = time.Duration(hour+1) * time.Hour
				}
				if restarts && hour == 0 {
					f.restart()
				}
				if len(f.messages(customerQueue)) == 0 {
					break
				}
				if len(good) > 0 { // the last unknown users need other mail to bounce
					f.deliverOther("info")
				}
				if len(good) == 0 && hour == 2 { // the server may not have its users yet; see TestManyRecipientsWaitForTheirDomainAfterData
					f.fastForward(rejection.MaxWait)
					transmissions -= 4 * (n / 100) // the regular retries of its first four days are no part of the search
				}
			}
			got, bounced := f.outcomes(m, "x")
			for _, g := range good {
				if got[g] != 1 {
					t.Errorf("%s\n%s has it %d times; returned: %v", desc, g, got[g], bounced)
				}
			}
			left := f.messages(customerQueue)
			if unsure := !knownBefore && len(good) == 0; !unsure && (len(left) != 0 || len(bounced) != unknown) {
				t.Errorf("%s\n%d are returned, and %d messages left", desc, len(bounced), len(left))
			}
			if transmissions > plan.MaxSplitTransmissions+20 || unknown == 1 && deliveredAfter > time.Hour {
				t.Errorf("%s\nthe message was transmitted %d times, and reached the valid recipients after %s", desc, transmissions, deliveredAfter)
			}

		})
	}
}

// Valid recipients must receive the message even if the server's disk was full for a weekend, or if the server is
// on an unproven route for one domain.
func TestValidRecipientsNeverBounceWithUnknownOnes(t *testing.T) {
	tier.NoRace(t)
	for _, c := range []struct {
		n, unknown           int
		weekend, domainRoute bool
	}{{11, 1, true, false}, {40, 20, false, true}, {100, 50, false, false}, {100, 50, false, true}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			m := &fakeMX{extensions: allExtensions, onData: rejectAfterData(lateRejection)}
			var full atomic.Bool
			m.script = func(_ *mxConn, line string) (string, bool) {
				return "452 4.3.1 Insufficient system resources", full.Load() && strings.HasPrefix(line, "MAIL")
			}
			f.addCustomer(m)
			if c.domainRoute {
				f.dir.putDomain("jansen.example", "jansen", nexthop.Route{Host: "192.0.2.10"})
			} else {
				f.enqueueFor("jansen", "hello\r\n")
				f.advance(time.Minute)
			}
			var to []string
			for i := range c.n {
				to = append(to, fmt.Sprintf("%s%d@jansen.example", map[bool]string{true: "nobody", false: "u"}[i < c.unknown], i))
			}
			full.Store(c.weekend)
			f.enqueueFor("jansen", "x\r\n", to...)
			if c.weekend {
				f.advance(48 * time.Hour)
				full.Store(false)
			}
			f.advance(8 * 24 * time.Hour)
			f.wantQueued(customerQueue, 0)
			if got, bounced := f.outcomes(m, "x"); len(got) != c.n-c.unknown || len(bounced) != c.unknown {
				t.Errorf("%+v: %d have it, and %d are returned", c, len(got), len(bounced))
			}
		})
	}
}
