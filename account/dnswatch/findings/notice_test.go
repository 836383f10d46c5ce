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
	f.wantNotice(domain, findings.NoticeChange)
}

func TestFaultNeedsTwoChecks(t *testing.T) {
	f := newFixture(t)
	first := f.now
	f.observe(domain, badMX)
	f.advance(recheck - time.Second)
	f.observe(domain, badMX) // too early to count
	f.wantState(findings.StateUnconfirmed, first)
	f.wantNoNotice(domain)

	f.advance(time.Second)
	f.wantNoNotice(domain) // time alone confirms nothing
	f.observe(domain, badMX)
	f.wantState(findings.StateFaulty, first)
	f.wantNotice(domain, findings.NoticeChange)
}

func TestOneNoticeOneReminderOneAllClear(t *testing.T) {
	f := newFixture(t)
	f.reportFault(badMX)

	f.advance(remind - time.Second)
	f.observe(domain, badMX)
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.NoticeReminder)

	f.advance(10 * remind)
	f.observe(domain, badMX)
	f.wantNoNotice(domain)

	f.observe(domain, goodMX)
	f.wantNoNotice(domain) // the fix needs two checks as well
	f.advance(recheck)
	f.observe(domain, goodMX)
	f.wantNotice(domain, findings.NoticeFixed)
	f.wantNoNotice(domain)
	f.wantNoRecords()
}

func TestReminderCanBeDisabled(t *testing.T) {
	f := newFixture(t)
	f.settings.RemindAfter = 0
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
	f.wantState(findings.StateUnconfirmed, f.now)
	f.wantNoNotice(domain)
}

func TestWhichChangesCauseAnotherNotice(t *testing.T) {
	otherAdvice := badMX
	otherAdvice.Expected = []string{"10 mx2.example.net"}
	host := func(address string) findings.Finding {
		return findings.Finding{Kind: findings.Host, Name: "mail.example.org", Verdict: findings.HostBypass, Found: []string{address}}
	}
	for _, tc := range []struct {
		name          string
		before, after findings.Findings
		want          findings.NoticeKind
	}{
		{"different verdict", findings.Findings{spf(findings.NoSPF)}, findings.Findings{spf(findings.InvalidSPF)}, findings.NoticeChange},
		{"different records", findings.Findings{badMX}, findings.Findings{mx(findings.MXElsewhere, "10 other.example.com")}, findings.NoticeChange},
		{"additional fault", findings.Findings{badMX}, findings.Findings{badMX, spf(findings.NoSPF)}, findings.NoticeChange},
		{"one of two faults fixed", findings.Findings{badMX, spf(findings.NoSPF)}, findings.Findings{badMX, spf(findings.OK)}, findings.NoticeChange},
		{"different order", findings.Findings{badMX, spf(findings.NoSPF)}, findings.Findings{spf(findings.NoSPF), badMX}, findings.NoNotice},
		{"different recommendation", findings.Findings{badMX}, findings.Findings{otherAdvice}, findings.NoNotice},
		{"dynamic host address", findings.Findings{host("192.0.2.1")}, findings.Findings{host("192.0.2.2")}, findings.NoNotice},
		{"record no longer monitored", findings.Findings{goodMX, spf(findings.NoSPF)}, findings.Findings{goodMX}, findings.NoNotice},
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
		f.wantNotice(domain, findings.NoticeReminder)
	}
}

func TestResolverFailureIsNotAFault(t *testing.T) {
	for _, verdict := range []findings.Verdict{findings.NoAnswer, findings.Inconsistent} {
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
	f.wantState(findings.StateFaulty, first)
	f.wantNoNotice(domain)
	f.observe(domain, badMX)
	f.wantNotice(domain, findings.NoticeReminder)
}

func TestNewDomainHasGracePeriod(t *testing.T) {
	f := newFixture(t)
	f.added = f.now
	f.confirm(domain, badMX)
	f.now = f.added.Add(f.settings.GracePeriod - time.Second)
	if s := f.summary(); s.Disposition(f.read(domain)) != findings.InGracePeriod || s.Pending != 0 {
		t.Errorf("fate = %q with %d pending notices, want %q with 0", s.Disposition(f.read(domain)), s.Pending, findings.InGracePeriod)
	}
	f.wantNoNotice(domain)
	f.advance(time.Second)
	f.wantNotice(domain, findings.NoticeChange)
}

func TestFaultReportedElsewhereGetsOnlyAllClear(t *testing.T) {
	f := newFixture(t)
	f.must(f.write(findings.Update{Status: f.read(domain).WithNotifiedFault(spf(findings.NoSPF), f.now)}, true))
	f.advance(remind)
	f.confirm(domain, spf(findings.NoSPF))
	f.wantNoNotice(domain)
	f.confirm(domain, spf(findings.OK))
	f.wantNotice(domain, findings.NoticeFixed)
}

func TestRepaired(t *testing.T) {
	for _, tc := range []struct {
		name        string
		after, want findings.Findings
	}{
		{"SPF fixed", findings.Findings{badMX, spf(findings.OK)}, findings.Findings{spf(findings.NoSPF)}},
		{"SPF wrong in another way", findings.Findings{badMX, spf(findings.InvalidSPF)}, nil},
		{"domain deleted from DNS", findings.Findings{mx(findings.NXDomain)}, nil},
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
	f.wantNotice(domain, findings.NoticeRemoval)
	f.wantNoRecords()
}
