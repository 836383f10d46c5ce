package soak

import (
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"bsmtpd/test/harness"
)

// traffic is the world that writes to customers, and customers who write to the world, until stop is
// closed. Each message is handed over by a sender who comes again as real ones do.
type traffic struct {
	*house
	stop    <-chan struct{}
	writers sync.WaitGroup // who begin new messages
	senders sync.WaitGroup // who try to get rid of one
}

// again is when a sender who was asked to come again does so.
var again = []time.Duration{5 * time.Minute, 15 * time.Minute, 30 * time.Minute, time.Hour, 2 * time.Hour}

// most is how many senders wait for an answer at a time; others begin when one of them is done.
const most = 200

// begin lets everybody write.
func (t *traffic) begin() {
	slots := make(chan struct{}, most)
	write := func(part uint64, share float64, next func(*rand.Rand) (*item, mailer, []string)) {
		r := harness.Rand(part)
		t.writers.Go(func() {
			for !t.pause(r, share) {
				i, from, servers := next(r)
				t.book.enter(i)
				message := compose(r, i)
				slots <- struct{}{}
				t.senders.Go(func() { t.send(i, from, servers, message); <-slots })
			}
		})
	}
	write(1, 0.7, t.toCustomer)
	write(2, 0.3, t.toWorld)
}

// pause waits until somebody writes the next message.
func (t *traffic) pause(r *rand.Rand, share float64) (stopped bool) {
	for {
		select {
		case <-t.stop:
			return true
		case <-time.After(time.Duration(r.ExpFloat64() / (*rate * share) * float64(time.Second))):
		}
		if r.Float64() < busy(t.pace.now()) {
			return false
		}
	}
}

// toCustomer is a message from the world.
func (t *traffic) toCustomer(r *rand.Rand) (*item, mailer, []string) {
	i := &item{kind: choose(r, fromWorld), customer: t.customers[r.IntN(len(t.customers))]}
	i.to = mailboxes[r.IntN(len(mailboxes))] + "@" + i.customer.domain()
	if i.kind.name == "typing error" {
		i.to = "verkopo@" + i.customer.domain()
	}
	p := t.writer(r)
	i.from = people[r.IntN(len(people))] + "@" + p.domain
	from := mailer{addr: p.addr, helo: p.host()}
	if !i.kind.wanted && i.kind.name != "typing error" {
		from = robot(r)
	}
	return i, from, t.mx(r, 25)
}

// writer is a place that has a server.
func (t *traffic) writer(r *rand.Rand) *place {
	for {
		if p := t.places[r.IntN(len(t.places))]; p.writes() {
			return p
		}
	}
}

// mx are the provider's servers, in the order in which this sender tries them.
func (t *traffic) mx(r *rand.Rand, port int) (addrs []string) {
	for _, n := range r.Perm(len(t.nodes)) {
		addrs = append(addrs, t.nodes[n].addr(port))
	}
	return addrs
}

// toWorld is a message from a customer who may send.
func (t *traffic) toWorld(r *rand.Rand) (*item, mailer, []string) {
	var c *customer
	for c == nil || c.sends == "" {
		c = t.customers[r.IntN(len(t.customers))]
	}
	p := t.places[r.IntN(len(t.places))]
	i := &item{kind: choose(r, fromCustomers), customer: c, from: "jan@" + c.domain(), to: people[r.IntN(len(people))] + "@" + p.domain}
	if r.IntN(15) == 0 {
		i.to = "weg@" + p.domain // nobody has this name any more
	}
	return i, t.office(c), t.out(r, c)
}

// office is whoever sends for a customer.
func (t *traffic) office(c *customer) mailer {
	m := mailer{addr: c.addr, helo: "mail." + c.domain()}
	if c.sends == "password" {
		m.name, m.password = c.login, c.key
	}
	return m
}

// out is where a customer's mail program hands over what goes to the world.
func (t *traffic) out(r *rand.Rand, c *customer) []string {
	if c.world != "" {
		return []string{c.world}
	}
	return t.mx(r, 587)
}

// send hands over a message, and comes again until it is taken or refused for good.
func (t *traffic) send(i *item, from mailer, servers []string, message []byte) {
	from.patience = harness.Timeout
	for try := 0; ; try++ {
		var a answer
		for _, server := range servers {
			// Whoever cannot reach one server tries the next at once (RFC 5321 section 5.1).
			if a = from.hand(server, i.from, i.to, message); !strings.HasPrefix(string(a), "421") {
				break
			}
		}
		t.book.with(func() {
			i.tries++
			if a.ok() {
				i.id, i.taken = a.id(), time.Now()
				return
			}
			i.refusal, i.final = string(a), a.forGood()
		})
		if a.ok() || a.forGood() || try == 2 && !(i.kind.wanted && reaches(i)) {
			return // a robot does not come again, and who has mistyped a domain sees that
		}
		time.Sleep(max(t.pace.short(again[min(try, len(again)-1)]), 300*time.Millisecond))
		if time.Since(i.made) > harness.Timeout+t.pace.took {
			t.book.with(func() { i.final = true })
			return
		}
	}
}
