package machine

import (
	"testing"
	"time"

	"bsmtpd/account/outage"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// Only the customer's faults count, and two leaders that both find the outage report it once.
func TestAnOutageReportIsAppliedOnlyWhileItIsDue(t *testing.T) {
	f := newLifetimeFixture(t)
	settings := DefaultSettings()
	settings.Limits.OutageDelay = time.Hour
	f.do(settings)
	f.index++
	f.apply(f.index, Header{At: f.now, Protocol: ProtocolVersion}.AppendTo(nil))
	failForAnHour := func(cause fault.Cause) outage.Report {
		since := f.now.Add(settings.Spool.Retry)
		for range 4 {
			f.now = f.now.Add(settings.Spool.Retry)
			f.do(spool.Claim{Queue: f.item.Queue, Node: "n1", Session: 7, TTL: time.Minute})
			f.do(spool.Finish{Queue: f.item.Queue, Session: 7, Outcome: spool.OutcomeFailed, Began: f.now, Fault: fault.Info{Cause: cause}})
		}
		return outage.Report{Login: "anna", Change: outage.Began, Since: since}
	}
	wantApplied := func(r outage.Report, want bool) {
		t.Helper()
		f.index++
		replies, _ := f.apply(f.index, entryOf(f.now, cmd(ReportOutage{Report: r})))
		if err := replies[0][0].Err; (err == nil) != want {
			t.Errorf("%+v: %v; want applied: %t", r, err, want)
		}
	}
	wantApplied(failForAnHour(fault.ObjectStore), false)
	report := failForAnHour(fault.Closed)
	wantApplied(report, true)
	wantApplied(report, false)
	report.Change = outage.Resumed
	wantApplied(report, false)
}
