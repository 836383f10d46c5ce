package dnswatch

import (
	"flag"
	"runtime"
	"testing"
	"time"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/test/tier"
)

var domains = flag.Int("domains", 300, "how many domains TestADayOfManyDomains has")

// Of a hundred domains twenty send by us, two are wrong, and for three nobody answers. The first day finds all
// that, and the second is as any other.
func TestADayOfManyDomains(t *testing.T) {
	tier.LongUnderRace(t)
	story(t, func(w *world) {
		w.config.Every, w.config.Remind = day, 7*day
		w.config.MostLetters = *domains // the operator lets all letters go
		w.w.SetConfig(w.config, ourHosts)
		w.w.Lead(false)
		for i, login := range w.crowd(*domains) {
			switch i %= 100; {
			case i < 2:
				w.publish(login+".example MX", elsewhere)
			case i < 5:
				w.publish(login+".example MX", "silent")
			case i < 25:
				w.sends(login)
				w.publish(login+".example TXT", "v=spf1 mx ip4:203.0.113.0/24 -all")
			}
		}
		heap := func() int64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		asked := func() int64 { return w.asked.Load() + w.second.asked.Load() }
		time.Sleep(time.Minute) // the database tidies up after the import
		t.Logf("before: a heap of %d KiB, with the database and the zones", heap()>>10)
		w.w.Lead(true)
		for n, wanted := range []int{*domains / 50, 0} {
			began, letters, busiest, largest := asked(), 0, int64(0), int64(0)
			w.commands.Store(0)
			w.logBytes.Store(0)
			for minute := range 24 * 60 {
				before := asked()
				letters += len(w.after(time.Minute))
				if busiest = max(busiest, asked()-before); minute%240 == 0 {
					largest = max(largest, heap())
				}
			}
			s, err := w.rows().Summary(now(), w.w.Rules(), 0)
			if err != nil || !s.Scan.Done || s.Scan.Checked != *domains || letters != wanted || s.States[findings.StateUnknown] != *domains*3/100 {
				t.Fatalf("day %d: %d letters, %+v, %v", n+1, letters, s, err)
			}
			t.Logf("day %d: round of %v; %d questions, %.1f a second in the busiest minute; %d letters; %d commands of %d KiB; a heap of %d KiB at most",
				n+1, s.Scan.LastCompleted.Sub(s.Scan.Started).Round(time.Minute), asked()-began, float64(busiest)/60, letters, w.commands.Load(), w.logBytes.Load()>>10, largest>>10)
			if most := int64(*domains/stretch + 2); n > 0 && w.commands.Load() > most {
				t.Errorf("%d commands on a day without a change; the round needs %d", w.commands.Load(), most)
			}
		}
	})
}
