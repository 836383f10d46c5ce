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

func (f *fixture) decide(action findings.Action) error {
	f.t.Helper()
	return f.update(func(tx kv.Tx) error { return findings.Decide{Action: action, By: "operator"}.Apply(tx, f.now) })
}

func (f *fixture) wantHeld(want bool) {
	f.t.Helper()
	if s := f.summary(); s.IsHeld() != want {
		f.t.Errorf("Held = %v with %d pending, %d sent and a limit of %d", s.IsHeld(), s.Pending, s.Sent, s.DailyLimit)
	}
}

func (f *fixture) wantDue(limit int, want ...findings.Key) {
	f.t.Helper()
	s, err := f.reader.Summary(f.now, f.settings, limit)
	f.must(err)
	var got []findings.Key
	for _, status := range s.Due {
		got = append(got, status.Key())
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("due domains = %v, want %v", got, want)
	}
}

func TestThrottleHoldsAllNoticesAboveLimit(t *testing.T) {
	f := newFixture(t)
	f.settings.DailyLimit = 2
	keys := f.addFaults("a", 2)
	f.wantHeld(false)
	f.wantDue(10, keys...)

	f.observe(domain, badMX) // an unconfirmed fault counts too
	f.wantHeld(true)
	f.wantDue(10)
	f.wantNoNotice(keys[0])

	f.observe(domain, goodMX)
	f.wantNotice(keys[0], findings.NoticeChange)
}

func TestThrottleCountsNoticesForOneDay(t *testing.T) {
	f := newFixture(t)
	f.settings.DailyLimit = 2
	keys := f.addFaults("a", 2)
	first := f.now
	for _, k := range keys {
		f.wantNotice(k, findings.NoticeChange)
		f.advance(time.Hour)
	}
	f.wantHeld(false)

	f.confirm(domain, badMX)
	f.now = first.Add(day - time.Second)
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.NoticeChange)
	if got := f.summary().Sent; got != 1 {
		t.Errorf("notices sent on the second day = %d, want 1", got)
	}
}

func TestThrottleDoesNotHoldReminderOrAllClear(t *testing.T) {
	f := newFixture(t)
	f.settings.DailyLimit = 1
	f.reportFault(badMX)
	f.addFaults("a", 2)
	f.advance(remind)
	f.wantHeld(true)
	f.wantNotice(domain, findings.NoticeReminder)
	f.confirm(domain, goodMX)
	f.wantNotice(domain, findings.NoticeFixed)
}

func TestDefaultLimitScalesWithDomains(t *testing.T) {
	for domains, want := range map[int]int{0: 25, 2500: 25, 10000: 100} {
		f := newFixture(t)
		f.must(f.update(findings.AdvanceScan{To: findings.ScanProgress{Domains: domains}}.Apply))
		if got := f.summary().DailyLimit; got != want {
			t.Errorf("daily limit for %d domains = %d, want %d", domains, got, want)
		}
	}
}

func TestSendReleasesOnlyPendingNotices(t *testing.T) {
	f := newFixture(t)
	f.settings.DailyLimit = 1
	released := f.addFaults("a", 2)
	f.must(f.decide(findings.ActionSend))
	f.advance(time.Second)
	later := f.addFaults("b", 2)

	if s := f.summary(); s.Released != 2 || s.Pending != 2 {
		t.Errorf("%d released and %d pending notices, want 2 and 2", s.Released, s.Pending)
	}
	f.wantDue(10, released...)
	f.wantNotice(released[0], findings.NoticeChange)
	f.wantNotice(released[1], findings.NoticeChange)
	f.wantNoNotice(later[0])
}

func TestSkipDropsPendingNoticesAndResetsCount(t *testing.T) {
	f := newFixture(t)
	f.settings.DailyLimit = 1
	f.reportFault(badMX)
	keys := f.addFaults("a", 2)
	before := f.summary()
	f.must(f.decide(findings.ActionSkip))

	f.wantHeld(false)
	f.wantDue(10)
	f.wantNoNotice(keys[0])
	refreshed, err := f.reader.RefreshThrottle(*before)
	f.must(err)
	if got := refreshed.Disposition(f.read(keys[0])); got != findings.Skipped {
		t.Errorf("fate in a refreshed survey = %q, want %q", got, findings.Skipped)
	}

	f.advance(time.Second)
	f.confirm(keys[0], mx(findings.NoMX))
	f.wantNotice(keys[0], findings.NoticeChange)
}

func TestSkippedRemovalIsDueForCleanup(t *testing.T) {
	f := newFixture(t)
	f.removeDomain(domain)
	f.must(f.decide(findings.ActionSkip))
	f.advance(recheck)
	f.wantNoNotice(domain)
	f.wantDue(10, domain)
}

func TestRemovalDuringGracePeriodIsNotCounted(t *testing.T) {
	f := newFixture(t)
	f.removeDomain(domain)
	f.added = f.now
	f.removeDomain(findings.Key{Login: "alice", Domain: "typo.example"})
	if s := f.summary(); s.Pending != 1 || s.States[findings.StateRemoved] != 2 {
		t.Errorf("%d pending notices, states %v; want 1 notice for 2 removed domains", s.Pending, s.States)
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
	f.must(f.decide(findings.ActionSend))
	f.advance(time.Second)
	fresh := f.addFaults("z", 1)
	f.wantDue(2, fresh[0], backlog[0])
}
