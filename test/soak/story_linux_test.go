package soak

import (
	"fmt"
	"sync"
	"time"

	"bsmtpd/test/harness"
)

// event is something that befalls the provider at a time of the week.
type event struct {
	at   time.Duration
	what string
	do   func(h *house, t *traffic) error
}

// story is the week. In a short one the events follow each other as fast as they can.
var story = []event{
	{26 * time.Hour, "mx2 is restarted for maintenance", func(h *house, _ *traffic) error {
		h.nodes[1].Restart()
		return nil
	}},
	{mended, "the misconfigured servers of huisman and peeters are set right", nil},
	{58 * time.Hour, "Rspamd is gone for an hour", func(h *house, _ *traffic) error { return h.without("Rspamd", rspamdAddr, time.Hour) }},
	{filled, "the disks of hoekstra and koster are full for a day", nil},
	{87 * time.Hour, "the power of the node that leads fails", func(h *house, _ *traffic) error {
		n := h.leader()
		n.Kill()
		time.Sleep(h.pace.short(30 * time.Minute))
		n.Start()
		return nil
	}},
	{106 * time.Hour, "clamd is gone for an hour", func(h *house, _ *traffic) error { return h.without("clamd", clamdAddr, time.Hour) }},
	{143 * time.Hour, "somebody has taken over the server of dewit, and sends spam until Sunday", func(h *house, t *traffic) error {
		t.senders.Go(t.outbreak)
		return nil
	}},
}

// without lets one of the servers beside the nodes be gone for a time.
func (h *house) without(name, addr string, d time.Duration) error {
	h.mu.Lock()
	p, argv := h.programs[name], h.argv[name]
	h.mu.Unlock()
	p.Stop(10 * time.Second)
	time.Sleep(h.pace.short(d))
	return h.program(name, addr, argv)
}

// leader is the node that leads, or the first one while nobody knows.
func (h *house) leader() *node {
	c, _ := h.nodes[0].Cluster()
	for _, n := range h.nodes {
		if n.name() == c.Leader {
			return n
		}
	}
	return h.nodes[0]
}

// outbreak sends spam in the name of a customer until Sunday 9:00, to people to whom he never wrote.
func (t *traffic) outbreak() {
	r := harness.Rand(9)
	var c *customer
	for _, c = range t.customers {
		if c.login == "dewit" {
			break
		}
	}
	for t.pace.now() < 153*time.Hour {
		time.Sleep(time.Duration(r.ExpFloat64() / *rate * float64(time.Second)))
		i := &item{kind: outbreak, customer: c, from: "jan@" + c.domain(), to: people[r.IntN(len(people))] + "@" + t.writer(r).domain}
		t.book.enter(i)
		t.send(i, t.office(c), t.out(r, c), compose(r, i))
	}
}

// days lets lines come and go and people write, until stop is closed. over waits for the end of all that.
func (h *house) days(stop chan struct{}) (t *traffic, over func()) {
	t = &traffic{house: h, stop: stop}
	var lines sync.WaitGroup
	for i, c := range h.customers {
		lines.Go(func() { c.live(h.pace, harness.Rand(uint64(100+i)), stop, h.line) })
	}
	t.begin()
	return t, func() { t.writers.Wait(); lines.Wait() }
}

// live lets the week pass.
func (h *house) live() error {
	stop := make(chan struct{})
	t, over := h.days(stop)
	var failed error
	for _, e := range story {
		h.pace.sleep(e.at, nil)
		h.book.tell(h.pace.now(), "%s", e.what)
		if e.do != nil {
			if failed = e.do(h, t); failed != nil {
				break
			}
		}
	}
	if failed == nil {
		h.pace.sleep(week, nil)
	}
	close(stop)
	over()
	h.book.tell(h.pace.now(), "the week is over; everybody comes online, and what waits is delivered")
	for _, c := range h.customers {
		h.line(c, true)
	}
	t.senders.Wait()
	if failed != nil {
		return failed
	}
	return h.settled()
}

// settled waits until it is known of each message what became of it: what cannot be delivered goes back.
func (h *house) settled() error {
	return harness.Poll(func() error {
		states, err := h.states()
		if err != nil {
			return err
		}
		open := 0
		h.book.with(func() {
			for _, i := range h.book.items {
				// Mail for an unknown user may stay deferred for days (doc/design/delivery.md).
				if f := fate(i, states[i.id].State); f == missing || f == waits && reaches(i) {
					open++
				}
			}
		})
		if open > 0 {
			time.Sleep(time.Second)
			return fmt.Errorf("%d messages have no final state", open)
		}
		return nil
	})
}
