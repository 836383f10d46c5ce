package soak

import (
	"fmt"
	"sync"
	"time"

	"bsmtpd/test/harness"
)

// event is an incident that occurs at a given simulated time.
type event struct {
	at          time.Duration
	description string
	run         func(pr *provider, t *traffic) error
}

// weekEvents is the week's schedule of incidents. If the week is too short for them, they run back to back.
var weekEvents = []event{
	{26 * time.Hour, "mx2 is restarted for maintenance", func(pr *provider, _ *traffic) error {
		pr.nodes[1].Restart()
		return nil
	}},
	{misconfigFixedAt, "the misconfigured servers of huisman and peeters are set right", nil},
	{58 * time.Hour, "Rspamd is gone for an hour", func(pr *provider, _ *traffic) error { return pr.simulateOutage("Rspamd", rspamdAddr, time.Hour) }},
	{diskFullAt, "the disks of hoekstra and koster are full for a day", nil},
	{87 * time.Hour, "the power of the node that leads fails", func(pr *provider, _ *traffic) error {
		n := pr.leader()
		n.Kill()
		time.Sleep(pr.clock.toReal(30 * time.Minute))
		n.Start()
		return nil
	}},
	{106 * time.Hour, "clamd is gone for an hour", func(pr *provider, _ *traffic) error { return pr.simulateOutage("clamd", clamdAddr, time.Hour) }},
	{143 * time.Hour, "somebody has taken over the server of dewit, and sends spam until Sunday", func(pr *provider, t *traffic) error {
		t.senders.Go(t.sendSpamOutbreak)
		return nil
	}},
}

// simulateOutage stops an auxiliary server and restarts it after the simulated duration d.
func (pr *provider) simulateOutage(name, addr string, d time.Duration) error {
	pr.mu.Lock()
	p, argv := pr.programs[name], pr.argv[name]
	pr.mu.Unlock()
	p.Stop(10 * time.Second)
	time.Sleep(pr.clock.toReal(d))
	return pr.startProgram(name, addr, argv)
}

// leader returns the leader, or the first node if the leader is unknown.
func (pr *provider) leader() *node {
	c, _ := pr.nodes[0].Cluster()
	for _, n := range pr.nodes {
		if n.name() == c.Leader {
			return n
		}
	}
	return pr.nodes[0]
}

// sendSpamOutbreak sends spam from the server of the customer dewit to random remote users, until Sunday 9:00.
func (t *traffic) sendSpamOutbreak() {
	r := harness.Rand(9)
	var c *customer
	for _, c = range t.customers {
		if c.login == "dewit" {
			break
		}
	}
	for t.clock.now() < 153*time.Hour {
		time.Sleep(time.Duration(r.ExpFloat64() / *rate * float64(time.Second)))
		e := &entry{kind: outbreakKind, customer: c, from: "jan@" + c.domain(), to: remoteUsers[r.IntN(len(remoteUsers))] + "@" + t.pickSenderDomain(r).domain}
		t.ledger.add(e)
		t.send(e, t.customerMailer(c), t.submissionAddrs(r, c), compose(r, e))
	}
}

// startTraffic generates mail and cycles the customers' links until stop is closed. The returned function waits
// until both have stopped.
func (pr *provider) startTraffic(stop chan struct{}) (t *traffic, wait func()) {
	t = &traffic{provider: pr, stop: stop}
	var links sync.WaitGroup
	for i, c := range pr.customers {
		links.Go(func() { c.cycleLink(pr.clock, harness.Rand(uint64(100+i)), stop, pr.setLink) })
	}
	t.start()
	return t, func() { t.generators.Wait(); links.Wait() }
}

// runWeek runs a week of traffic and incidents, and then waits until every message has an outcome.
func (pr *provider) runWeek() error {
	stop := make(chan struct{})
	t, wait := pr.startTraffic(stop)
	var eventErr error
	for _, e := range weekEvents {
		pr.clock.sleepUntil(e.at, nil)
		pr.ledger.logEvent(pr.clock.now(), "%s", e.description)
		if e.run != nil {
			if eventErr = e.run(pr, t); eventErr != nil {
				break
			}
		}
	}
	if eventErr == nil {
		pr.clock.sleepUntil(week, nil)
	}
	close(stop)
	wait()
	pr.ledger.logEvent(pr.clock.now(), "the week is over; everybody comes online, and what waits is delivered")
	for _, c := range pr.customers {
		pr.setLink(c, true)
	}
	t.senders.Wait()
	if eventErr != nil {
		return eventErr
	}
	return pr.waitForOutcomes()
}

// waitForOutcomes waits until the outcome of every message is known, which includes waiting for bounces.
func (pr *provider) waitForOutcomes() error {
	return harness.Poll(func() error {
		states, err := pr.historyByID()
		if err != nil {
			return err
		}
		pending := 0
		pr.ledger.withLock(func() {
			for _, e := range pr.ledger.entries {
				// Mail for an unknown user may stay deferred for days (doc/design/delivery.md).
				if outcome := outcomeOf(e, states[e.id].State); outcome == outcomeMissing || outcome == outcomeQueued && isDeliverable(e) {
					pending++
				}
			}
		})
		if pending > 0 {
			time.Sleep(time.Second)
			return fmt.Errorf("%d messages have no final state", pending)
		}
		return nil
	})
}
