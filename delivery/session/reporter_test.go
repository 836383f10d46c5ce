package session

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func newTestReporter(t *testing.T, conf Config, sp Spool) *resultReporter {
	s := &Session{cfg: &conf, Spool: sp, Metrics: NewMetrics(metric.New()), control: &control{cancel: func(err error) { t.Error(err) }}}
	s.LeaderContact = func(time.Time) LeaderContact { return ContactOK }
	return &resultReporter{Session: s, ctx: t.Context()}
}

// recordingSpool is a Spool that records the size of each report.
type recordingSpool struct {
	Spool
	bytes []int
	total int
}

func (r *recordingSpool) Settle(_ context.Context, s spool.Settle) (spool.SettleResult, error) {
	n := 0
	for i := range s.Results {
		n += resultBytes(&s.Results[i])
	}
	r.bytes = append(r.bytes, n)
	r.total += len(s.Results)
	return spool.SettleResult{}, nil
}

func (r *recordingSpool) Finish(ctx context.Context, f spool.Finish) (spool.FinishResult, error) {
	s, err := r.Settle(ctx, spool.Settle{Results: f.Results})
	return spool.FinishResult{Settled: s}, err
}

// The test reports 100 messages with 1,000 recipients each and a long rejection for every recipient. A single
// command of 100 MB could never be committed, so the mail would be resent forever.
func TestReportsOfManyRecipientsStaySmallEnoughToBeCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conf := Config{ClaimTTL: time.Hour, ReportInterval: 50 * time.Millisecond}
		sp := &recordingSpool{}
		rep := newTestReporter(t, conf, sp)
		rep.begin()
		text := strings.Repeat("x", spool.MaxReplyTextBytes)
		largest := 0
		for id := range 100 {
			r := spool.Result{ID: mail.ID(id + 1)}
			for i := range spool.MaxRecipients {
				r.To = append(r.To, spool.RecipientResult{Address: mail.Address(fmt.Sprintf("user%d@customer.example", i)),
					Status: spool.Failed, Reply: mail.Reply{Code: 550, Text: text}})
			}
			largest = max(largest, resultBytes(&r))
			rep.report(r)
		}
		rep.stop()
		if _, err := rep.finish(spool.Finish{}); err != nil {
			t.Error(err)
		}
		for _, n := range sp.bytes {
			if n > largest+maxReportBytes {
				t.Errorf("a report of %d bytes; one message has %d at most", n, largest)
			}
		}
		if sp.total != 100 {
			t.Errorf("%d results were reported, want 100", sp.total)
		}
	})
}

func TestResultsThatWaitForASlowReportGoTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sizes []int
		rep := newTestReporter(t, Config{ClaimTTL: time.Hour, ReportInterval: 50 * time.Millisecond}, slowSpool{sizes: &sizes})
		rep.begin()
		for i := range reportBatchSize {
			rep.report(spool.Result{ID: mail.ID(i)})
		}
		synctest.Wait() // the first report is now in progress
		for i := range 3 * maxReportResults {
			rep.report(spool.Result{ID: mail.ID(reportBatchSize + i)})
		}
		rep.stop()
		if want := "[100 250 250 250]"; fmt.Sprint(sizes) != want {
			t.Errorf("reports of %v, want %s", sizes, want)
		}
	})
}

// slowSpool is a Spool that takes one second for each report.
type slowSpool struct {
	Spool
	sizes *[]int
}

func (s slowSpool) Settle(_ context.Context, c spool.Settle) (spool.SettleResult, error) {
	*s.sizes = append(*s.sizes, len(c.Results))
	time.Sleep(time.Second)
	return spool.SettleResult{}, nil
}

// The monotonic clock stops while the machine is suspended, and the spool's clock does not follow a jump of the
// wall clock immediately.
func TestAClaimIsOverByTheWallClockToo(t *testing.T) {
	conf := Config{ClaimTTL: 10 * time.Minute}
	now := mail.At(time.Now())
	rep := newTestReporter(t, conf, nil)
	rep.AppliedTime = func() mail.Time { return now }
	rep.setGrant(time.Now(), now.Add(conf.ClaimTTL))
	if !rep.holdsClaim() || !rep.isClaimValidFor(9*time.Minute) || rep.isClaimValidFor(11*time.Minute) {
		t.Fatal("a new claim")
	}
	rep.setGrant(time.Now().Round(0).Add(-15*time.Minute), now.Add(conf.ClaimTTL))
	if rep.holdsClaim() || rep.isClaimValidFor(0) {
		t.Fatal("the spool's time alone was asked")
	}
}

func TestPartitionedSessionLosesItsClaim(t *testing.T) {
	conf := Config{ClaimTTL: 10 * time.Minute}
	contact := ContactOK
	rep := newTestReporter(t, conf, nil)
	rep.AppliedTime = func() mail.Time { return mail.At(time.Now()) }
	rep.LeaderContact = func(time.Time) LeaderContact { return contact }
	rep.setGrant(time.Now(), rep.AppliedTime().Add(conf.ClaimTTL))
	var got []string
	for _, contact = range []LeaderContact{ContactOK, ContactStale, ContactLost} {
		got = append(got, map[bool]string{true: "begins", false: "waits"}[rep.holdsClaim()], map[bool]string{true: "writes", false: "stops"}[rep.isClaimValidFor(0)])
	}
	if s := strings.Join(got, " "); s != "begins writes waits writes waits stops" {
		t.Fatal(s)
	}
}
