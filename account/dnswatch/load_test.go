package dnswatch

import (
	"flag"
	"testing"
	"time"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

var domains = flag.Int("domains", 300, "how many domains TestADayOfManyDomains has")

// Of every 100 domains, 20 send outbound mail, 2 are misconfigured and 3 do not respond. The first day detects
// these, and the second day shows the steady state.
func TestADayOfManyDomains(t *testing.T) {
	tier.LongUnderRace(t)
	runScenario(t, func(fx *fixture) {
		fx.config.ScanInterval, fx.config.RemindAfter = day, 7*day
		fx.config.MaxDailyNotices = *domains // no notices are held
		fx.watcher.SetConfig(fx.config, providerMXHosts)
		fx.watcher.SetLeader(false)
		for i, login := range fx.addManyCustomers(*domains) {
			switch i %= 100; {
			case i < 2:
				fx.publish(login+".example MX", foreignMX)
			case i < 5:
				fx.publish(login+".example MX", "silent")
			case i < 25:
				fx.recordSentMail(login)
				fx.publish(login+".example TXT", "v=spf1 mx ip4:203.0.113.0/24 -all")
			}
		}
		queries := func() int64 { return fx.queries.Load() + fx.second.queries.Load() }
		time.Sleep(time.Minute) // let the database compact after the import
		t.Logf("before: a heap of %d KiB, with the database and the zones", measure.LiveHeap(t)>>10)
		fx.watcher.SetLeader(true)
		for n, wanted := range []int{*domains / 50, 0} {
			startQueries, notices, peakQueries, peakHeap := queries(), 0, int64(0), int64(0)
			fx.commands.Store(0)
			fx.logBytes.Store(0)
			for minute := range 24 * 60 {
				before := queries()
				notices += len(fx.collectNotices(time.Minute))
				if peakQueries = max(peakQueries, queries()-before); minute%240 == 0 {
					peakHeap = max(peakHeap, measure.LiveHeap(t))
				}
			}
			s, err := fx.reader().Summary(now(), fx.watcher.NoticeSettings(), 0)
			if err != nil || !s.Scan.Done || s.Scan.Checked != *domains || notices != wanted || s.States[findings.StateUnknown] != *domains*3/100 {
				t.Fatalf("day %d: %d notices, %+v, %v", n+1, notices, s, err)
			}
			t.Logf("day %d: scan took %v; %d queries, %.1f per second in the busiest minute; %d notices; %d commands of %d KiB; peak heap %d KiB",
				n+1, s.Scan.LastCompleted.Sub(s.Scan.Started).Round(time.Minute), queries()-startQueries, float64(peakQueries)/60, notices, fx.commands.Load(), fx.logBytes.Load()>>10, peakHeap>>10)
			if limit := int64(*domains/scanBatchSize + 2); n > 0 && fx.commands.Load() > limit {
				t.Errorf("%d commands on a day without a change; the round needs %d", fx.commands.Load(), limit)
			}
		}
	})
}
