package main

import (
	"bufio"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// scheduledConnections is the number of connections of a scheduledSender. A message waits for a free connection only
// if the server is this many messages behind.
const scheduledConnections = 256

// scheduledSender offers mail for the default customer at a fixed rate, however slowly the server replies (an open
// loop). Latency counts from a message's scheduled time, so it includes any wait for a free connection.
type scheduledSender struct {
	addrs []string // server addresses, assigned to connections round-robin
	rate  float64  // messages per second
	size  int      // message size in bytes, including the header

	mu        sync.Mutex // guards the fields below while messages are being sent
	latencies []float64  // of the accepted messages, in milliseconds
	deferred  int        // messages that got a 4xx reply; they are not sent again
}

// start opens the connections and starts the schedule. stop ends the schedule, waits for the replies to all messages
// that were due by then, and sorts s.latencies.
func (s *scheduledSender) start(ctx context.Context) (stop func() error, err error) {
	conns := make([]*smtpConn, scheduledConnections)
	for i := range conns {
		if conns[i], err = dialSMTP(ctx, s.addrs[i%len(s.addrs)]); err != nil {
			for _, c := range conns[:i] {
				c.Close()
			}
			return nil, err
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	due, stopped := make(chan time.Time), make(chan time.Time, 1)
	for i, c := range conns {
		g.Go(func() error { return s.send(ctx, c, rand.New(rand.NewPCG(0, uint64(i))), due) })
	}
	go s.schedule(ctx, due, stopped)
	return func() error {
		stopped <- time.Now()
		err := g.Wait()
		slices.Sort(s.latencies)
		return err
	}, nil
}

// schedule sends each message's time to due when it has come, up to the time received from stopped.
func (s *scheduledSender) schedule(ctx context.Context, due chan<- time.Time, stopped <-chan time.Time) {
	defer close(due)
	var end time.Time
	for i, start := 0, time.Now(); ; i++ {
		at := start.Add(time.Duration(float64(i) / s.rate * float64(time.Second)))
		time.Sleep(time.Until(at))
		if len(stopped) > 0 {
			end = <-stopped
		}
		if !end.IsZero() && at.After(end) {
			return
		}
		select {
		case due <- at:
		case <-ctx.Done():
			return
		}
	}
}

// send sends one message over c for each time that it receives from due. It closes c.
func (s *scheduledSender) send(ctx context.Context, c *smtpConn, rng *rand.Rand, due <-chan time.Time) error {
	defer func() { c.Close() }()
	var data []byte
	for at := range due {
		data = append(append(data[:0], randomMessage(rng, s.size)...), ".\r\n"...)
		err := exchange(c, c.r, "MAIL FROM:<"+sender+">\r\nRCPT TO:<"+recipient+">\r\nDATA\r\n", "250", "250", "354")
		if err == nil {
			_, err = c.Write(data)
		}
		if err == nil {
			err = exchange(c, c.r, "", "250")
		}
		if err != nil && !errors.Is(err, errDeferred) {
			return err
		}
		s.record(time.Since(at), err != nil)
		if err != nil { // replies to pipelined commands may be pending
			next, err := dialSMTP(ctx, c.RemoteAddr().String())
			if err != nil {
				return err
			}
			c.Close()
			c = next
		}
	}
	return nil
}

func (s *scheduledSender) record(latency time.Duration, deferred bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if deferred {
		s.deferred++
	} else {
		s.latencies = append(s.latencies, latency.Seconds()*1000)
	}
}

// smtpConn is a client connection on which EHLO has been accepted.
type smtpConn struct {
	net.Conn
	r *bufio.Reader
}

func dialSMTP(ctx context.Context, addr string) (*smtpConn, error) {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	r := bufio.NewReader(c)
	if err = exchange(c, r, "", "220"); err == nil {
		err = exchange(c, r, "EHLO bench.example\r\n", "250")
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return &smtpConn{c, r}, nil
}
