package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"bsmtpd/host"
)

// dropScenario counts the duplicates that a sender causes when its only connection is cut in the middle of a backlog.
type dropScenario struct {
	name     string
	link     link
	scanTime time.Duration // per message
}

// dropUptime is the shortest time from a connection's first message to its drop.
const dropUptime = 2 * time.Second

func countDuplicates(ctx context.Context, b *bench) error {
	slow := link{rate: 256e3 / 8, delay: 100 * time.Millisecond}
	fast := link{rate: 10e6 / 8, delay: 100 * time.Millisecond}
	for _, d := range []dropScenario{
		{"256 kbit/s", slow, 0},
		{"10 Mbit/s", fast, 0},
		// Unanswered messages pile up in the buffer of a server that is slower than its line.
		{"10 Mbit/s, scans of 0.1 s", fast, 100 * time.Millisecond},
	} {
		if err := d.run(ctx, b); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	return nil
}

func (d dropScenario) run(ctx context.Context, b *bench) error {
	route, err := freeAddr()
	if err != nil {
		return err
	}
	drops := fullOrQuick(b, 4, 1)
	mail, err := newBacklog(backlogShape{messages: drops * d.queueLength(), medianSize: slowLinkMessageSize}, composeRandom)
	if err != nil {
		return err
	}
	duplicates := measurement{Name: d.name + ": duplicates per drop"}
	progress := measurement{Name: d.name + ": new messages per drop"}
	err = b.runRounds(ctx, serverConfig{route: route, connections: 1}, func(ctx context.Context, srv server, _ int) error {
		r := &dropRound{dropScenario: d, srv: srv, route: route, mail: mail, copies: map[int]int{}}
		site, err := startCustomerServers([]string{"127.0.0.1:0"}, r.record, "PIPELINING", "CHUNKING")
		if err != nil {
			return err
		}
		defer site.stop()
		site.keepData.Store(true)
		site.scanner.Store(newContentScanner(d.scanTime, modelScanners))
		r.siteAddr = site.listeners[0].Addr().String()
		for i := range drops {
			// The drops are spread over two round trips, so that they do not all hit the same step of a transaction.
			phase := 4 * d.link.delay * time.Duration(2*i+1) / time.Duration(2*drops)
			if err := r.deliverUntilDrop(ctx, dropUptime+phase); err != nil {
				return err
			}
		}
		early, _ := r.count()
		site.scanner.Store(nil)
		if err := r.deliverRest(ctx); err != nil {
			return err
		}
		messages, copies := r.count()
		if messages != r.sent {
			return fmt.Errorf("only %d of %d messages arrived", messages, r.sent)
		}
		duplicates.add(srv.name(), float64(copies-messages)/float64(drops))
		progress.add(srv.name(), float64(early)/float64(drops))
		return nil
	})
	b.measurements = append(b.measurements, duplicates, progress)
	return err
}

// queueLength returns a number of messages that the link cannot carry before it drops.
func (d dropScenario) queueLength() int {
	return int(d.link.rate*(dropUptime+4*d.link.delay).Seconds()/slowLinkMessageSize) + 10
}

// dropRound is one sender's round of a dropScenario.
type dropRound struct {
	dropScenario
	srv             server
	route, siteAddr string
	mail            backlog
	sent            int // messages of mail that srv has accepted

	mu     sync.Mutex  // guards copies
	copies map[int]int // by index, how often a message has arrived at its full size
}

// deliverUntilDrop refills the queue, brings the link up, and drops it when uptime has passed since the first message.
func (r *dropRound) deliverUntilDrop(ctx context.Context, uptime time.Duration) error {
	messages, copies := r.count()
	length := r.queueLength()
	if r.srv.name() == "postfix" { // it needs a round trip per message, and would take long to defer more
		length = int(uptime/(2*r.link.delay)) + 5
	}
	refill := r.mail[r.sent:max(r.sent, messages+length)]
	if err := refill.send(ctx, r.srv.addr(), 16); err != nil {
		return err
	}
	r.sent += len(refill)
	s, err := r.connect(ctx, r.link)
	if err != nil {
		return err
	}
	defer s.drop()
	err = waitUntil(ctx, 5*time.Millisecond, "a message has arrived", func() (bool, error) {
		_, n := r.count()
		return n > copies, nil
	})
	if err != nil {
		return err
	}
	if err := host.Sleep(ctx, uptime); err != nil {
		return err
	}
	if messages, _ := r.count(); messages == r.sent {
		return errors.New("the backlog ended before the drop")
	}
	return nil
}

// deliverRest empties the queue over a link without limits.
func (r *dropRound) deliverRest(ctx context.Context) error {
	s, err := r.connect(ctx, link{rate: 1e12})
	if err != nil {
		return err
	}
	defer s.stop()
	return waitEmpty(ctx, r.srv)
}

// connect waits until the sender has deferred its mail, brings a link up and flushes the queue.
func (r *dropRound) connect(ctx context.Context, l link) (*shaper, error) {
	if err := waitIdle(ctx, r.srv); err != nil {
		return nil, err
	}
	s, err := startShaper(r.route, r.siteAddr, l)
	if err != nil {
		return nil, err
	}
	if err := r.srv.flush(ctx); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}

func (r *dropRound) record(a arrival) {
	got := newReceipt(a.data, a.doneAt)
	isKnown := got.index >= 0 && got.index < len(r.mail)
	if !isKnown || got.size < len(r.mail[got.index].data) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.copies[got.index]++
}

// count returns the number of different messages that have arrived, and that of all their copies.
func (r *dropRound) count() (messages, copies int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.copies {
		copies += n
	}
	return len(r.copies), copies
}
