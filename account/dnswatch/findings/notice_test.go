package findings_test

import (
	"reflect"
	"testing"
	"time"

	"bsmtpd/account/dnswatch/findings"
)

// reportFault confirms a fault and sends its notice.
func (f *fixture) reportFault(results ...findings.Finding) {
	f.t.Helper()
	f.confirm(domain, results...)
	f.wantNotice(domain, findings.Change)
}

func TestFaultNeedsTwoChecks(t *testing.T) {
	f := newFixture(t)
	first := f.now
	f.observe(domain, badMX)
	f.advance(recheck - time.Second)
	f.observe(domain, badMX) // too early to count
	f.wantState(findings.StateDoubted, first)
	f.wantNoNotice(domain)

	f.advance(time.Second)
	f.wantNoNotice(domain) // time alone confirms nothing
	f.observe(domain, badMX)
	f.wantState(findings.StateWrong, first)
	f.wantNotice(domain, findings.Change)
}

func TestOneNoticeOneReminderOneAllClear(t *testing.T) {
	f := newFixture(t)
	f.reportFault(badMX)

	f.advance(remind - time.Second)
	f.observe(domain, badMX)
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.Reminder)

	f.advance(10 * remind)
	f.observe(domain, badMX)
	f.wantNoNotice(domain)

	f.observe(domain, goodMX)
	f.wantNoNotice(domain) // the fix needs two checks as well
	f.advance(recheck)
	f.observe(domain, goodMX)
	f.wantNotice(domain, findings.Mended)
	f.wantNoNotice(domain)
	f.wantNoRecords()
}

func TestReminderCanBeDisabled(t *testing.T) {
	f := newFixture(t)
	f.rules.Remind = 0
	f.reportFault(badMX)
	f.advance(10 * remind)
	f.wantNoNotice(domain)
}

func TestTransientFaultIsForgotten(t *testing.T) {
	f := newFixture(t)
	f.observe(domain, badMX)
	f.advance(recheck)
	f.observe(domain, goodMX)
	f.wantNoNotice(domain)
	f.wantNoRecords()
}

func TestDifferentFaultRestartsConfirmation(t *testing.T) {
	f := newFixture(t)
	f.observe(domain, badMX)
	f.advance(recheck)
	f.observe(domain, mx(findings.NoMX))
	f.wantState(findings.StateDoubted, f.now)
	f.wantNoNotice(domain)
}

func TestWhichChangesCauseAnotherNotice(t *testing.T) {
	otherAdvice := badMX
	otherAdvice.Wanted = []string{"10 mx2.example.net"}
	host := func(address string) findings.Finding {
		return findings.Finding{Topic: findings.Host, Name: "mail.example.org", Verdict: findings.Bypass, Found: []string{address}}
	}
	for _, tc := range []struct {
		name          string
		before, after findings.Findings
		want          findings.Letter
	}{
		{"different verdict", findings.Findings{spf(findings.NoSPF)}, findings.Findings{spf(findings.BrokenSPF)}, findings.Change},
		{"different records", findings.Findings{badMX}, findings.Findings{mx(findings.Elsewhere, "10 other.example.com")}, findings.Change},
		{"additional fault", findings.Findings{badMX}, findings.Findings{badMX, spf(findings.NoSPF)}, findings.Change},
		{"one of two faults fixed", findings.Findings{badMX, spf(findings.NoSPF)}, findings.Findings{badMX, spf(findings.Right)}, findings.Change},
		{"different order", findings.Findings{badMX, spf(findings.NoSPF)}, findings.Findings{spf(findings.NoSPF), badMX}, findings.NoLetter},
		{"different recommendation", findings.Findings{badMX}, findings.Findings{otherAdvice}, findings.NoLetter},
		{"dynamic host address", findings.Findings{host("192.0.2.1")}, findings.Findings{host("192.0.2.2")}, findings.NoLetter},
		{"record no longer monitored", findings.Findings{goodMX, spf(findings.NoSPF)}, findings.Findings{goodMX}, findings.NoLetter},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture(t)
			f.reportFault(tc.before...)
			f.confirm(domain, tc.after...)
			f.wantNotice(domain, tc.want)
		})
	}
}

func TestNewFaultGetsItsOwnReminder(t *testing.T) {
	f := newFixture(t)
	for _, fault := range []findings.Finding{badMX, mx(findings.NoMX)} {
		f.reportFault(fault)
		f.advance(remind)
		f.wantNotice(domain, findings.Reminder)
	}
}

func TestResolverFailureIsNotAFault(t *testing.T) {
	for _, verdict := range []findings.Verdict{findings.Unanswered, findings.Disputed} {
		f := newFixture(t)
		first := f.now
		f.confirm(domain, mx(verdict))
		f.wantState(findings.StateUnknown, first)
		f.wantNoNotice(domain)
		f.observe(domain, goodMX)
		f.wantNoRecords()
	}
}

func TestResolverFailureKeepsFaultAndDelaysReminder(t *testing.T) {
	f := newFixture(t)
	first := f.now
	f.reportFault(badMX)
	f.advance(remind)
	f.confirm(domain, timeout)
	f.wantState(findings.StateWrong, first)
	f.wantNoNotice(domain)
	f.observe(domain, badMX)
	f.wantNotice(domain, findings.Reminder)
}

func TestNewDomainHasGracePeriod(t *testing.T) {
	f := newFixture(t)
	f.added = f.now
	f.confirm(domain, badMX)
	f.now = f.added.Add(f.rules.Grace - time.Second)
	if s := f.survey(); s.Fate(f.read(domain)) != findings.Early || s.Waiting != 0 {
		t.Errorf("fate = %q with %d pending notices, want %q with 0", s.Fate(f.read(domain)), s.Waiting, findings.Early)
	}
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.Change)
}

func TestFaultReportedElsewhereGetsOnlyAllClear(t *testing.T) {
	f := newFixture(t)
	f.must(f.write(findings.Note{Watch: f.read(domain).Heard(spf(findings.NoSPF), f.now)}, true))
	f.advance(remind)
	f.confirm(domain, spf(findings.NoSPF))
	f.wantNoNotice(domain)
	f.confirm(domain, spf(findings.Right))
	f.wantNotice(domain, findings.Mended)
}

func TestRepaired(t *testing.T) {
	for _, tc := range []struct {
		name        string
		after, want findings.Findings
	}{
		{"SPF fixed", findings.Findings{badMX, spf(findings.Right)}, findings.Findings{spf(findings.NoSPF)}},
		{"SPF wrong in another way", findings.Findings{badMX, spf(findings.BrokenSPF)}, nil},
		{"domain deleted from DNS", findings.Findings{mx(findings.Gone)}, nil},
	} {
		f := newFixture(t)
		f.reportFault(badMX, spf(findings.NoSPF))
		f.confirm(domain, tc.after...)
		if got := f.read(domain).Repaired(); !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: Repaired = %+v, want %+v", tc.name, got, tc.want)
		}
	}
}

func TestRemovalNoticeWaitsFiveMinutes(t *testing.T) {
	f := newFixture(t)
	f.reportFault(badMX)
	f.removeDomain(domain)
	f.wantState(findings.StateRemoved, f.now)
	f.advance(5*time.Minute - time.Second)
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.Removal)
	f.wantNoRecords()
}
