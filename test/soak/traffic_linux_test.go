package soak

import (
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"bsmtpd/test/harness"
)

// traffic generates inbound and outbound mail until stop is closed. Each message has its own sender, which retries
// as a real one would.
type traffic struct {
	*provider
	stop       <-chan struct{}
	generators sync.WaitGroup // goroutines that create messages
	senders    sync.WaitGroup // goroutines that each send one message
}

// retryDelays lists the simulated delays between attempts after a deferral. The last one repeats.
var retryDelays = []time.Duration{5 * time.Minute, 15 * time.Minute, 30 * time.Minute, time.Hour, 2 * time.Hour}

// maxSenders limits the number of concurrent senders. Further messages wait until one finishes.
const maxSenders = 200

// start starts the generators of inbound and outbound mail.
func (t *traffic) start() {
	slots := make(chan struct{}, maxSenders)
	generate := func(stream uint64, share float64, next func(*rand.Rand) (*entry, mailer, []string)) {
		r := harness.Rand(stream)
		t.generators.Go(func() {
			for !t.waitForNext(r, share) {
				e, from, servers := next(r)
				t.ledger.add(e)
				message := compose(r, e)
				slots <- struct{}{}
				t.senders.Go(func() { t.send(e, from, servers, message); <-slots })
			}
		})
	}
	generate(1, 0.7, t.nextInbound)
	generate(2, 0.3, t.nextOutbound)
}

// waitForNext sleeps until a generator with the given share of the traffic should create its next message. It
// reports whether t.stop was closed first.
func (t *traffic) waitForNext(r *rand.Rand, share float64) (stopped bool) {
	for {
		select {
		case <-t.stop:
			return true
		case <-time.After(time.Duration(r.ExpFloat64() / (*rate * share) * float64(time.Second))):
		}
		if r.Float64() < trafficLevel(t.clock.now()) {
			return false
		}
	}
}

// nextInbound returns a random inbound message, its sending client and the servers to try.
func (t *traffic) nextInbound(r *rand.Rand) (*entry, mailer, []string) {
	e := &entry{kind: pickKind(r, inboundKinds), customer: t.customers[r.IntN(len(t.customers))]}
	e.to = mailboxes[r.IntN(len(mailboxes))] + "@" + e.customer.domain()
	if e.kind.name == "typing error" {
		e.to = "verkopo@" + e.customer.domain()
	}
	d := t.pickSenderDomain(r)
	e.from = remoteUsers[r.IntN(len(remoteUsers))] + "@" + d.domain
	from := mailer{addr: d.addr, helo: d.host()}
	if !e.kind.mustDeliver && e.kind.name != "typing error" {
		from = spamBot(r)
	}
	return e, from, t.shuffledNodeAddrs(r, 25)
}

// pickSenderDomain returns a random remote domain that has a server.
func (t *traffic) pickSenderDomain(r *rand.Rand) *remoteDomain {
	for {
		if d := t.remoteDomains[r.IntN(len(t.remoteDomains))]; d.hasServer() {
			return d
		}
	}
}

// shuffledNodeAddrs returns the nodes' addresses in the random order in which a sender tries them.
func (t *traffic) shuffledNodeAddrs(r *rand.Rand, port int) (addrs []string) {
	for _, n := range r.Perm(len(t.nodes)) {
		addrs = append(addrs, t.nodes[n].addr(port))
	}
	return addrs
}

// nextOutbound is like nextInbound, for outbound mail from a customer who may relay.
func (t *traffic) nextOutbound(r *rand.Rand) (*entry, mailer, []string) {
	var c *customer
	for c == nil || c.relayAuth == "" {
		c = t.customers[r.IntN(len(t.customers))]
	}
	d := t.remoteDomains[r.IntN(len(t.remoteDomains))]
	e := &entry{kind: pickKind(r, outboundKinds), customer: c, from: "jan@" + c.domain(), to: remoteUsers[r.IntN(len(remoteUsers))] + "@" + d.domain}
	if r.IntN(15) == 0 {
		e.to = "weg@" + d.domain // a user that no longer exists
	}
	return e, t.customerMailer(c), t.submissionAddrs(r, c)
}

// customerMailer returns the client that sends a customer's mail.
func (t *traffic) customerMailer(c *customer) mailer {
	m := mailer{addr: c.addr, helo: "mail." + c.domain()}
	if c.relayAuth == "password" {
		m.username, m.password = c.login, c.password
	}
	return m
}

// submissionAddrs returns the servers to which a customer's mail program submits outbound mail.
func (t *traffic) submissionAddrs(r *rand.Rand, c *customer) []string {
	if c.submitAddr != "" {
		return []string{c.submitAddr}
	}
	return t.shuffledNodeAddrs(r, 587)
}

// send sends a message, and retries until it is accepted, permanently rejected or abandoned.
func (t *traffic) send(e *entry, from mailer, servers []string, message []byte) {
	from.timeout = harness.Timeout
	for attempt := 0; ; attempt++ {
		var resp reply
		for _, server := range servers {
			// If a server is unreachable, try the next one immediately (RFC 5321 section 5.1).
			if resp = from.send(server, e.from, e.to, message); !strings.HasPrefix(string(resp), "421") {
				break
			}
		}
		t.ledger.withLock(func() {
			e.attempts++
			if resp.ok() {
				e.id, e.acceptedAt = resp.queueID(), time.Now()
				return
			}
			e.rejection, e.abandoned = string(resp), resp.isPermanent()
		})
		if resp.ok() || resp.isPermanent() || attempt == 2 && !(e.kind.mustDeliver && isDeliverable(e)) {
			return // spam bots give up early, as do users who mistyped a domain
		}
		time.Sleep(max(t.clock.toReal(retryDelays[min(attempt, len(retryDelays)-1)]), 300*time.Millisecond))
		if time.Since(e.createdAt) > harness.Timeout+t.clock.weekDuration {
			t.ledger.withLock(func() { e.abandoned = true })
			return
		}
	}
}
