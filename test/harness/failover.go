package harness

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Failover configures a measurement in which one node is killed while all nodes are receiving mail.
type Failover struct {
	Addrs      []string      // SMTP addresses of all nodes
	KilledAddr string        // the address in Addrs of the node that is killed
	Senders    int           // number of senders per node
	To         string        // recipient
	Body       []byte        // ends with CRLF
	Before     time.Duration // duration of the load before the kill
	After      time.Duration // duration of the load after all surviving nodes have recovered
	Timeout    time.Duration // time limit for the recovery and for each SMTP reply
}

// Latencies summarizes how long senders waited for the 250 reply after the end of data.
type Latencies struct {
	Messages int           `json:"messages"`
	P50      time.Duration `json:"p50_ns"`
	P99      time.Duration `json:"p99_ns"`
	Max      time.Duration `json:"most_ns"`
}

// FailoverResult is the result of Failover.Measure.
type FailoverResult struct {
	// Recovery is the time from the kill to the first 250 reply for a message sent after it, by node address.
	Recovery    map[string]time.Duration `json:"again_ns"`
	MaxRecovery time.Duration            `json:"slowest_ns"`
	Before      Latencies                `json:"before"`
	During      Latencies                `json:"during"` // messages in flight between the kill and full recovery
	After       Latencies                `json:"after"`
	Accepted    int                      `json:"accepted"` // messages with a 250 reply
	Unknown     int                      `json:"unknown"`  // messages with no reply or 451, which may be queued
	Rejected    map[string]int           `json:"refused,omitempty"`
}

// String returns a multiline summary of the result.
func (f *FailoverResult) String() string {
	w := func(w Latencies) string {
		return fmt.Sprintf("%d messages, p50 %s, p99 %s, at most %s", w.Messages, w.P50.Round(10*time.Microsecond), w.P99.Round(10*time.Microsecond), w.Max.Round(time.Millisecond))
	}
	return fmt.Sprintf("all others take mail again after %s (%v)\n  before: %s\n  during: %s\n  after:  %s\n  %d accepted, %d unknown, refused %v",
		f.MaxRecovery.Round(time.Millisecond), f.Recovery, w(f.Before), w(f.During), w(f.After), f.Accepted, f.Unknown, f.Rejected)
}

// sample records the timing of one accepted message.
type sample struct {
	addr       string
	sent, done time.Time
}

// failoverRun is the state of one call of Failover.Measure.
type failoverRun struct {
	Failover
	mu       sync.Mutex // guards the fields below
	samples  []sample
	killedAt time.Time
	recovery map[string]time.Duration
	unknown  int
	rejected map[string]int
}

// Measure starts the senders, calls kill to kill the node at KilledAddr, and waits until all other nodes accept
// mail again.
func (o Failover) Measure(ctx context.Context, kill func() error) (*FailoverResult, error) {
	f := &failoverRun{Failover: o, recovery: map[string]time.Duration{}, rejected: map[string]int{}}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, addr := range o.Addrs {
		for range o.Senders {
			wg.Go(func() { f.sendLoop(ctx, addr) })
		}
	}
	err := f.killAndWait(ctx, kill)
	cancel()
	wg.Wait()
	if err != nil {
		return nil, err
	}
	return f.result(), nil
}

// killAndWait runs the phases of the measurement while the senders are active: Before, the kill, the recovery and
// After.
func (f *failoverRun) killAndWait(ctx context.Context, kill func() error) error {
	if err := sleep(ctx, f.Before); err != nil {
		return err
	}
	f.mu.Lock()
	f.killedAt = time.Now()
	f.mu.Unlock()
	if err := kill(); err != nil {
		return err
	}
	for deadline := time.Now().Add(f.Timeout); f.unrecoveredNodes() > 0; {
		if time.Now().After(deadline) {
			return fmt.Errorf("%d nodes take no mail %s after the loss of %s", f.unrecoveredNodes(), f.Timeout, f.KilledAddr)
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	return sleep(ctx, f.After)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func (f *failoverRun) unrecoveredNodes() (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, addr := range f.Addrs {
		if _, ok := f.recovery[addr]; addr != f.KilledAddr && !ok {
			n++
		}
	}
	return n
}

// sendLoop sends messages one at a time until ctx is done, reconnecting as needed.
func (f *failoverRun) sendLoop(ctx context.Context, addr string) {
	envelope := "MAIL FROM:<anna@pietersen.example>\r\nRCPT TO:<" + f.To + ">\r\nDATA\r\n"
	data := string(DotStuff(f.Body)) + ".\r\n"
	for ctx.Err() == nil {
		if c, _ := DialSMTP(addr, f.Timeout); c != nil {
			for ctx.Err() == nil && f.sendOne(c, addr, envelope, data) {
			}
			c.Close()
		}
		sleep(ctx, 10*time.Millisecond)
	}
}

// sendOne sends a message and reports whether the connection can be reused.
func (f *failoverRun) sendOne(c *SMTPClient, addr, envelope, data string) bool {
	c.Send(envelope)
	for _, want := range []string{"250", "250", "354"} {
		if got := c.ReadReply(); !strings.HasPrefix(got, want) {
			f.mu.Lock()
			f.recordRejection(got)
			f.mu.Unlock()
			return false
		}
	}
	s := sample{addr: addr, sent: time.Now()}
	c.Send(data)
	got := c.ReadReply()
	s.done = time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case strings.HasPrefix(got, "250"):
		f.samples = append(f.samples, s)
		if _, ok := f.recovery[addr]; !ok && !f.killedAt.IsZero() && s.sent.After(f.killedAt) {
			f.recovery[addr] = s.done.Sub(f.killedAt)
		}
	case got == "", strings.HasPrefix(got, "451"): // after 451, the message may still be committed
		f.unknown++
	default:
		f.recordRejection(got)
	}
	return strings.HasPrefix(got, "250")
}

func (f *failoverRun) recordRejection(reply string) {
	if reply == "" {
		return // the connection was lost before the data was sent, so the outcome is known
	}
	fields := strings.SplitN(reply, " ", 3)
	f.rejected[strings.Join(fields[:min(2, len(fields))], " ")]++
}

func (f *failoverRun) result() *FailoverResult {
	out := &FailoverResult{Recovery: f.recovery, Accepted: len(f.samples), Unknown: f.unknown, Rejected: f.rejected}
	for addr, d := range f.recovery {
		if addr != f.KilledAddr {
			out.MaxRecovery = max(out.MaxRecovery, d)
		}
	}
	recoveredAt := f.killedAt.Add(out.MaxRecovery)
	var before, during, after []time.Duration
	for _, s := range f.samples {
		latency := s.done.Sub(s.sent)
		switch {
		case s.done.Before(f.killedAt):
			before = append(before, latency)
		case s.sent.After(recoveredAt):
			after = append(after, latency)
		default:
			during = append(during, latency)
		}
	}
	out.Before, out.During, out.After = summarizeLatencies(before), summarizeLatencies(during), summarizeLatencies(after)
	return out
}

func summarizeLatencies(samples []time.Duration) Latencies {
	if len(samples) == 0 {
		return Latencies{}
	}
	slices.Sort(samples)
	return Latencies{len(samples), samples[len(samples)/2], samples[len(samples)*99/100], samples[len(samples)-1]}
}
