package harness

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Failover is what to measure: senders at every node, one of which is lost.
type Failover struct {
	Addrs   []string      // of the nodes' SMTP ports
	Lost    string        // the one of them that kill takes away
	Senders int           // at each
	To      string        // recipient
	Body    []byte        // ends with CRLF
	Before  time.Duration // of load until the loss
	After   time.Duration // of load when all the others take mail again
	Longest time.Duration // until they must
}

// Waits is how long senders waited for the 250 after the end of data.
type Waits struct {
	Messages int           `json:"messages"`
	P50      time.Duration `json:"p50_ns"`
	P99      time.Duration `json:"p99_ns"`
	Most     time.Duration `json:"most_ns"`
}

// FailoverFigures is what was measured.
type FailoverFigures struct {
	Again    map[string]time.Duration `json:"again_ns"` // by address: from the loss to the first 250 for a message sent after it
	Slowest  time.Duration            `json:"slowest_ns"`
	Before   Waits                    `json:"before"`
	During   Waits                    `json:"during"` // that waited at some time between the loss and Slowest
	Later    Waits                    `json:"after"`
	Accepted int                      `json:"accepted"` // messages with a 250
	Unknown  int                      `json:"unknown"`  // without an answer, or with 451: they may be queued
	Refused  map[string]int           `json:"refused,omitempty"`
}

func (f *FailoverFigures) String() string {
	w := func(w Waits) string {
		return fmt.Sprintf("%d messages, p50 %s, p99 %s, at most %s", w.Messages, w.P50.Round(10*time.Microsecond), w.P99.Round(10*time.Microsecond), w.Most.Round(time.Millisecond))
	}
	return fmt.Sprintf("all others take mail again after %s (%v)\n  before: %s\n  during: %s\n  after:  %s\n  %d accepted, %d unknown, refused %v",
		f.Slowest.Round(time.Millisecond), f.Again, w(f.Before), w(f.During), w(f.Later), f.Accepted, f.Unknown, f.Refused)
}

// sample is one message that was sent to its end.
type sample struct {
	addr       string
	sent, done time.Time
}

// failing is the state of a measurement.
type failing struct {
	Failover
	mu      sync.Mutex // guards all below
	samples []sample
	killed  time.Time
	again   map[string]time.Duration
	unknown int
	refused map[string]int
}

// Measure lets senders work, has kill take the node away, and waits until all others
// take mail again.
func (o Failover) Measure(ctx context.Context, kill func() error) (*FailoverFigures, error) {
	f := &failing{Failover: o, again: map[string]time.Duration{}, refused: map[string]int{}}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, addr := range o.Addrs {
		for range o.Senders {
			wg.Go(func() { f.send(ctx, addr) })
		}
	}
	err := f.story(ctx, kill)
	cancel()
	wg.Wait()
	if err != nil {
		return nil, err
	}
	return f.figures(), nil
}

// story is what happens meanwhile.
func (f *failing) story(ctx context.Context, kill func() error) error {
	if err := pause(ctx, f.Before); err != nil {
		return err
	}
	f.mu.Lock()
	f.killed = time.Now()
	f.mu.Unlock()
	if err := kill(); err != nil {
		return err
	}
	for deadline := time.Now().Add(f.Longest); f.missing() > 0; {
		if time.Now().After(deadline) {
			return fmt.Errorf("%d nodes take no mail %s after the loss of %s", f.missing(), f.Longest, f.Lost)
		}
		if err := pause(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	return pause(ctx, f.After)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func (f *failing) missing() (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, addr := range f.Addrs {
		if _, ok := f.again[addr]; addr != f.Lost && !ok {
			n++
		}
	}
	return n
}

// send sends one message after the other until ctx ends, over as many connections
// as it takes.
func (f *failing) send(ctx context.Context, addr string) {
	envelope := "MAIL FROM:<anna@pietersen.example>\r\nRCPT TO:<" + f.To + ">\r\nDATA\r\n"
	end := string(Stuffed(f.Body)) + ".\r\n"
	for ctx.Err() == nil {
		if c, _ := Enter(addr, f.Longest); c != nil {
			for ctx.Err() == nil && f.one(c, addr, envelope, end) {
			}
			c.Close()
		}
		pause(ctx, 10*time.Millisecond)
	}
}

// one sends a message and reports whether the connection is still good.
func (f *failing) one(c *Talk, addr, envelope, end string) bool {
	c.Say(envelope)
	for _, want := range []string{"250", "250", "354"} {
		if got := c.Reply(); !strings.HasPrefix(got, want) {
			f.mu.Lock()
			f.refuse(got)
			f.mu.Unlock()
			return false
		}
	}
	s := sample{addr: addr, sent: time.Now()}
	c.Say(end)
	got := c.Reply()
	s.done = time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case strings.HasPrefix(got, "250"):
		f.samples = append(f.samples, s)
		if _, ok := f.again[addr]; !ok && !f.killed.IsZero() && s.sent.After(f.killed) {
			f.again[addr] = s.done.Sub(f.killed)
		}
	case got == "", strings.HasPrefix(got, "451"): // 451: the change may be committed later
		f.unknown++
	default:
		f.refuse(got)
	}
	return strings.HasPrefix(got, "250")
}

func (f *failing) refuse(reply string) {
	if reply == "" {
		return // nothing was asked for yet, so nothing is unknown
	}
	words := strings.SplitN(reply, " ", 3)
	f.refused[strings.Join(words[:min(2, len(words))], " ")]++
}

func (f *failing) figures() *FailoverFigures {
	out := &FailoverFigures{Again: f.again, Accepted: len(f.samples), Unknown: f.unknown, Refused: f.refused}
	for addr, d := range f.again {
		if addr != f.Lost {
			out.Slowest = max(out.Slowest, d)
		}
	}
	healed := f.killed.Add(out.Slowest)
	var before, during, after []time.Duration
	for _, s := range f.samples {
		wait := s.done.Sub(s.sent)
		switch {
		case s.done.Before(f.killed):
			before = append(before, wait)
		case s.sent.After(healed):
			after = append(after, wait)
		default:
			during = append(during, wait)
		}
	}
	out.Before, out.During, out.Later = waits(before), waits(during), waits(after)
	return out
}

func waits(all []time.Duration) Waits {
	if len(all) == 0 {
		return Waits{}
	}
	slices.Sort(all)
	return Waits{len(all), all[len(all)/2], all[len(all)*99/100], all[len(all)-1]}
}
