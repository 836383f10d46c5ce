package simtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// timeline is a list of actions at simulated times.
type timeline []timedAction

type timedAction struct {
	at time.Time
	do func()
}

func (l *timeline) add(at time.Time, do func()) { *l = append(*l, timedAction{at, do}) }

func (l timeline) run(w *World) {
	slices.SortStableFunc(l, func(a, b timedAction) int { return a.at.Compare(b.at) })
	for _, a := range l {
		time.Sleep(time.Until(a.at))
		a.do()
	}
	w.Sleep(0)
}

// lateCustomer is a customer whose server becomes ready some time after the login.
type lateCustomer struct {
	name, line   string
	login, ready time.Time
	logins       int
}

// TestReadinessAfterLogin simulates customers who log in within ten minutes, and whose servers become ready 0 to 300
// seconds later. Until then, half of the lines drop packets and the others refuse connections. A tenth of the
// customers lose their Start and are first reported by an Interim-Update a minute later. Another tenth reconnect
// three times in two minutes. test/bench/README.md has the command that prints the delays for 10,000 customers.
func TestReadinessAfterLogin(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		rng := w.random.stream("late customers")
		customers := make([]lateCustomer, tier.Seeds(50, 50, orUnderRace(1000, 50)))
		for i := range customers {
			c := &customers[i]
			c.name, c.line = fmt.Sprintf("c%05d", i), map[int]string{0: "lost Start", 5: "flapping"}[i%10]
			w.Net.SetRefusing(w.AddAccount(c.name).addr, true)
			w.SendMail(1, c.name)
		}
		w.Sleep(time.Minute)
		start := time.Now()
		var events timeline
		for i := range customers {
			c := &customers[i]
			c.login = start.Add(time.Duration(rng.Int64N(int64(10 * time.Minute))))
			c.ready = c.login.Add(time.Duration(rng.Int64N(int64(300 * time.Second))))
			c.plan(w, &events, rng.IntN(2) == 0)
		}
		events.run(w)
		w.Sleep(25 * time.Minute)
		reportReadiness(t, w, customers)
	})
}

func (c *lateCustomer) plan(w *World, events *timeline, drops bool) {
	customer := w.peers.account(c.name)
	addr, up := customer.server.addr, false
	update := func() {
		ready := !time.Now().Before(c.ready)
		w.Net.SetRefusing(addr, !ready)
		w.Net.SetBlackhole(addr, !up || drops && !ready)
	}
	connect := func() { up = true; update(); c.logins++; w.nas.Login(c.name) }
	events.add(c.ready, update)
	if c.line == "lost Start" {
		events.add(c.login, func() { up = true; update(); c.logins++ })
		events.add(c.login.Add(time.Minute), func() {
			customer.loginTimes = append(customer.loginTimes, time.Now())
			w.must("send an Interim-Update", w.nas.sendAccounting(statusInterim, c.name, w.nas.newSession(), addr))
		})
		return
	}
	events.add(c.login, connect)
	for i := time.Duration(1); c.line == "flapping" && i <= 3; i++ {
		events.add(c.login.Add(i*40*time.Second-20*time.Second), func() { up = false; update(); w.nas.Logout(c.name) })
		events.add(c.login.Add(i*40*time.Second), connect)
	}
}

func reportReadiness(t *testing.T, w *World, customers []lateCustomer) {
	starts := map[string][]time.Time{}
	for _, a := range w.journal.allAttempts() {
		starts[a.queue] = append(starts[a.queue], a.start)
	}
	for _, line := range []string{"", "lost Start", "flapping"} {
		var delays []time.Duration
		attempts, logins, late := 0, 0, 0
		for _, c := range customers {
			if c.line != line {
				continue
			}
			deliveries := w.Server(c.name).Deliveries()
			if len(deliveries) != 1 {
				t.Fatalf("%s has %d deliveries", c.name, len(deliveries))
			}
			delays, logins = append(delays, deliveries[0].At.Sub(c.ready)), logins+c.logins
			if deliveries[0].At.Sub(c.login) > 2*c.ready.Sub(c.login)+10*time.Second {
				late++
			}
			attempts += len(slices.DeleteFunc(starts["account/"+c.name], func(at time.Time) bool { return at.Before(c.login.Add(-time.Millisecond)) }))
		}
		slices.Sort(delays)
		quantile := func(percent int) time.Duration { return delays[(len(delays)-1)*percent/100].Round(time.Second) }
		t.Logf("%d customers %q: from readiness to delivery median %s, p99 %s, max %s; %d later than 2T + 10 s; %.1f attempts per login",
			len(delays), line, quantile(50), quantile(99), quantile(100), late, float64(attempts)/float64(logins))
		if quantile(100) > 7*time.Minute || attempts > 9*len(delays) {
			t.Errorf("customers %q waited up to %s, with %d attempts", line, quantile(100), attempts)
		}
	}
}
