package delivery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// pacerSim simulates a node with continuous incoming mail. During a storm, as many sessions start as the pacer
// allows.
type pacerSim struct {
	pacer    pacer
	now      time.Time
	stats    EnqueueStats
	senders  float64
	latency  func(starting float64) time.Duration // enqueue latency for a given number of starting sessions
	stored   float64
	starting float64 // sum over all steps
	steps    int
}

func newPacerSim(senders int, latency func(starting float64) time.Duration) *pacerSim {
	at := time.Unix(1e9, 0)
	return &pacerSim{pacer: newPacer(at, 200), now: at, senders: float64(senders), latency: latency}
}

// runQuiet simulates incoming mail without any sessions.
func (p *pacerSim) runQuiet(d time.Duration) { p.run(d, false) }
func (p *pacerSim) runStorm(d time.Duration) { p.run(d, true) }

func (p *pacerSim) run(d time.Duration, storm bool) {
	p.stored, p.starting, p.steps = 0, 0, 0
	for range d / paceInterval {
		starting := 0.0
		if storm {
			starting = float64(p.pacer.maxStarting())
		}
		latency := p.latency(starting)
		n := p.senders * float64(paceInterval) / float64(latency)
		p.stored += n
		p.starting += starting
		p.steps++
		p.stats.Stored += uint64(n)
		p.stats.TotalLatency += time.Duration(n) * latency
		p.stats.InFlight = int(p.senders)
		p.now = p.now.Add(paceInterval)
		p.pacer.update(p.now, p.stats)
	}
}

func (p *pacerSim) meanStarting() float64 { return p.starting / float64(p.steps) }

// cpuBoundLatency models a CPU-bound node on which each starting session costs as much as four messages.
func cpuBoundLatency(starting float64) time.Duration {
	return time.Duration((1 + starting/4) * float64(2*time.Millisecond))
}

func (p *pacerSim) meanLatency() time.Duration {
	return time.Duration(p.senders * float64(p.steps) * float64(paceInterval) / p.stored)
}

func TestStormKeepsNewMailNearTheLatencyBudget(t *testing.T) {
	for _, quiet := range []time.Duration{0, time.Minute} { // after an outage, the node starts in the middle of a storm
		p := newPacerSim(16, cpuBoundLatency)
		p.runQuiet(quiet)
		p.runStorm(10 * time.Minute) // the baseline must not creep up
		p.runStorm(time.Minute)
		if got := p.meanLatency(); got < latencyBudget/2 || got > latencyBudget*3/2 {
			t.Errorf("after %s without sessions, storing takes %s while %.0f sessions start", quiet, got, p.meanStarting())
		}
	}
}

func TestSlowdownWithinTheBudgetThrottlesNothing(t *testing.T) {
	p := newPacerSim(16, func(starting float64) time.Duration { return cpuBoundLatency(starting / 24) }) // up to 6 ms
	p.runQuiet(10 * time.Second)
	p.runStorm(10 * time.Second)
	if n := p.meanStarting(); n != 200 {
		t.Errorf("%.0f sessions start, although storing takes only %s", n, p.meanLatency())
	}
}

func TestStormWithoutInboundMailIsNotThrottled(t *testing.T) {
	p := newPacerSim(16, cpuBoundLatency)
	p.runQuiet(10 * time.Second)
	p.runStorm(10 * time.Second)
	p.stats.InFlight = 0
	for range 20 {
		p.now = p.now.Add(paceInterval)
		p.pacer.update(p.now, p.stats)
	}
	if n := p.pacer.maxStarting(); n != 200 {
		t.Errorf("%d sessions may start, two seconds after the last mail", n)
	}
}

// Many commands share one fsync, so sessions do not slow down incoming mail on a disk-bound node. They are
// throttled only while the baseline is being measured.
func TestSlowDiskRarelyThrottlesSessions(t *testing.T) {
	p := newPacerSim(16, func(float64) time.Duration { return 3 * latencyBudget })
	p.runQuiet(10 * time.Second)
	p.runStorm(5 * time.Minute)
	if n := p.meanStarting(); n < 150 {
		t.Errorf("%.0f sessions start", n)
	}
}

// The queues were filled by many concurrent senders, so the earlier baseline is too high.
func TestBaselineAdaptsToFewerSenders(t *testing.T) {
	p := newPacerSim(640, func(float64) time.Duration { return 10 * latencyBudget })
	p.runQuiet(time.Minute)
	p.senders, p.latency = 16, cpuBoundLatency
	p.runStorm(3 * time.Minute) // let the baseline decay
	p.runStorm(time.Minute)
	if got := p.meanLatency(); got > latencyBudget*3/2 {
		t.Errorf("storing takes %s", got)
	}
}

func TestSessionsKeepAShareHoweverSlowNewMailIs(t *testing.T) {
	const senders = 256
	p := newPacerSim(senders, func(starting float64) time.Duration {
		return time.Duration(starting*starting*float64(time.Millisecond)/20) + time.Millisecond
	})
	p.runQuiet(10 * time.Second)
	p.runStorm(10 * time.Second)
	if n := p.meanStarting(); n < senders/messagesPerStarting || n > 2*senders/messagesPerStarting {
		t.Errorf("%.0f sessions start; a share of 1 in %d is theirs", n, messagesPerStarting)
	}
	for range 50 { // the disk stalls for five seconds
		p.now, p.stats.InFlight = p.now.Add(paceInterval), 64
		p.pacer.update(p.now, p.stats)
	}
	if n := p.pacer.maxStarting(); n != minStarting {
		t.Errorf("%d sessions may start while the disk is stalled, want %d", n, minStarting)
	}
}

func TestOneLoginDoesNotWaitForThePace(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.stallEnqueues()
		f.advance(time.Minute)
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n")
		f.scheduler.Pause(false)
		before := time.Now()
		f.login("jansen")
		f.advance(0)
		if f.metric("delivery_results_total", "sent") != 1 {
			t.Errorf("not delivered after %s", time.Since(before))
		}
	})
}

// stallEnqueues makes the statistics report that incoming mail is stalled.
func (f *fixture) stallEnqueues() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.statsFunc = func() EnqueueStats { return EnqueueStats{InFlight: 5} }
}

func TestAStormIsServedWholeWhileNewMailIsSlow(t *testing.T) {
	const customers = 300
	withFixture(t, func(t *testing.T, f *fixture) {
		for i := range customers {
			f.dir.putAccount(mail.Login(fmt.Sprintf("c%d", i)), directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
		}
		f.serve(customerAddr, &fakeMX{extensions: allExtensions})
		f.scheduler.Pause(true)
		f.stallEnqueues()
		for i := range customers {
			f.enqueueFor(fmt.Sprintf("c%d", i), "1\r\n")
		}
		claims := 0
		f.onCommand = func(c any) {
			if _, ok := c.(spool.Claim); ok {
				claims++
			}
		}
		f.scheduler.Pause(false)
		f.advance(5 * time.Minute)
		if n := f.metric("delivery_results_total", "sent"); n != customers || claims != customers {
			t.Errorf("%d customers: %v messages sent, %d claims", customers, n, claims)
		}
		if limit := f.metric("delivery_starting_limit"); limit > initialStarting {
			t.Errorf("%v sessions may start while new mail is jammed", limit)
		}
	})
}
