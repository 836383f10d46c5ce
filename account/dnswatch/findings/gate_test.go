package findings_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// addFaults confirms a fault in n domains whose names start with prefix.
func (f *fixture) addFaults(prefix string, n int) (keys []findings.Key) {
	f.t.Helper()
	for i := range n {
		k := findings.Key{Login: "alice", Domain: mail.Domain(fmt.Sprintf("%s%d.example", prefix, i))}
		f.confirm(k, badMX)
		keys = append(keys, k)
	}
	return keys
}

func (f *fixture) decide(action findings.Deed) error {
	f.t.Helper()
	return f.update(func(tx kv.Tx) error { return findings.Decide{Deed: action, By: "operator"}.Apply(tx, f.now) })
}

func (f *fixture) wantHeld(want bool) {
	f.t.Helper()
	if s := f.survey(); s.Held() != want {
		f.t.Errorf("Held = %v with %d pending, %d sent and a limit of %d", s.Held(), s.Waiting, s.Sent, s.Most)
	}
}

func (f *fixture) wantDue(limit int, want ...findings.Key) {
	f.t.Helper()
	s, err := f.reader.Survey(f.now, f.rules, limit)
	f.must(err)
	var got []findings.Key
	for _, w := range s.Due {
		got = append(got, w.Key())
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("due domains = %v, want %v", got, want)
	}
}

func TestGateHoldsAllNoticesAboveLimit(t *testing.T) {
	f := newFixture(t)
	f.rules.Most = 2
	keys := f.addFaults("a", 2)
	f.wantHeld(false)
	f.wantDue(10, keys...)

	f.observe(domain, badMX) // an unconfirmed fault counts too
	f.wantHeld(true)
	f.wantDue(10)
	f.wantNoNotice(keys[0])

	f.observe(domain, goodMX)
	f.wantNotice(keys[0], findings.Change)
}

func TestGateCountsNoticesForOneDay(t *testing.T) {
	f := newFixture(t)
	f.rules.Most = 2
	keys := f.addFaults("a", 2)
	first := f.now
	for _, k := range keys {
		f.wantNotice(k, findings.Change)
		f.advance(time.Hour)
	}
	f.wantHeld(false)

	f.confirm(domain, badMX)
	f.now = first.Add(day - time.Second)
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.Change)
	if got := f.survey().Sent; got != 1 {
		t.Errorf("notices sent on the second day = %d, want 1", got)
	}
}

func TestGateDoesNotHoldReminderOrAllClear(t *testing.T) {
	f := newFixture(t)
	f.rules.Most = 1
	f.reportFault(badMX)
	f.addFaults("a", 2)
	f.advance(remind)
	f.wantHeld(true)
	f.wantNotice(domain, findings.Reminder)
	f.confirm(domain, goodMX)
	f.wantNotice(domain, findings.Mended)
}

func TestDefaultLimitScalesWithDomains(t *testing.T) {
	for domains, want := range map[int]int{0: 25, 2500: 25, 10000: 100} {
		f := newFixture(t)
		f.must(f.update(findings.Advance{To: findings.Round{Domains: domains}}.Apply))
		if got := f.survey().Most; got != want {
			t.Errorf("daily limit for %d domains = %d, want %d", domains, got, want)
		}
	}
}

func TestSendReleasesOnlyPendingNotices(t *testing.T) {
	f := newFixture(t)
	f.rules.Most = 1
	released := f.addFaults("a", 2)
	f.must(f.decide(findings.Send))
	f.advance(time.Second)
	later := f.addFaults("b", 2)

	if s := f.survey(); s.Leaving != 2 || s.Waiting != 2 {
		t.Errorf("%d released and %d pending notices, want 2 and 2", s.Leaving, s.Waiting)
	}
	f.wantDue(10, released...)
	f.wantNotice(released[0], findings.Change)
	f.wantNotice(released[1], findings.Change)
	f.wantNoNotice(later[0])
}

func TestSkipDropsPendingNoticesAndResetsCount(t *testing.T) {
	f := newFixture(t)
	f.rules.Most = 1
	f.reportFault(badMX)
	keys := f.addFaults("a", 2)
	before := f.survey()
	f.must(f.decide(findings.Skip))

	f.wantHeld(false)
	f.wantDue(10)
	f.wantNoNotice(keys[0])
	refreshed, err := f.reader.Heed(*before)
	f.must(err)
	if got := refreshed.Fate(f.read(keys[0])); got != findings.Skipped {
		t.Errorf("fate in a refreshed survey = %q, want %q", got, findings.Skipped)
	}

	f.advance(time.Second)
	f.confirm(keys[0], mx(findings.NoMX))
	f.wantNotice(keys[0], findings.Change)
}

func TestSkippedRemovalIsDueForCleanup(t *testing.T) {
	f := newFixture(t)
	f.removeDomain(domain)
	f.must(f.decide(findings.Skip))
	f.advance(recheck)
	f.wantNoNotice(domain)
	f.wantDue(10, domain)
}

func TestRemovalDuringGracePeriodIsNotCounted(t *testing.T) {
	f := newFixture(t)
	f.removeDomain(domain)
	f.added = f.now
	f.removeDomain(findings.Key{Login: "alice", Domain: "typo.example"})
	if s := f.survey(); s.Waiting != 1 || s.States[findings.StateRemoved] != 2 {
		t.Errorf("%d pending notices, states %v; want 1 notice for 2 removed domains", s.Waiting, s.States)
	}
}

func TestUnknownDecisionIsRejected(t *testing.T) {
	wantKind(t, "Decide", newFixture(t).decide("discard"), mail.Invalid)
}

func TestRecheckIsDueOnce(t *testing.T) {
	for name, result := range map[string]findings.Finding{"unconfirmed fault": badMX, "resolver failure": timeout} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.added = f.now // the grace period keeps the notice from being due
			f.observe(domain, result)
			f.advance(recheck - time.Second)
			f.wantDue(10)
			f.advance(time.Second)
			f.wantDue(10, domain)
			f.observe(domain, result)
			f.advance(recheck)
			f.wantDue(10)
		})
	}
}

func TestNewNoticesAreDueBeforeReleasedBacklog(t *testing.T) {
	f := newFixture(t)
	backlog := f.addFaults("a", 3)
	f.must(f.decide(findings.Send))
	f.advance(time.Second)
	fresh := f.addFaults("z", 1)
	f.wantDue(2, fresh[0], backlog[0])
}
