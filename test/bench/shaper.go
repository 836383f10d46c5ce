package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// link describes a customer's network link. Data arrives after the one-way delay, and all connections share the
// rate. Only TCP payload counts toward the rate, not packet headers.
type link struct {
	rate  float64 // bytes per second in each direction
	delay time.Duration
}

const (
	segmentSize   = 1448                  // maximum payload of a packet, in bytes
	maxQueueDelay = 50 * time.Millisecond // how far a connection may send ahead of the link
)

// shaper is a TCP proxy that simulates a slow link in front of a customer's server.
type shaper struct {
	link     link
	listener net.Listener
	server   string
	out, in  direction // to and from the customer's server
	wg       sync.WaitGroup
	isDown   atomic.Bool // the link loses all data

	mu     sync.Mutex // guards the fields below
	conns  map[net.Conn]bool
	closed bool
}

// direction is one direction of the link, shared by all connections.
type direction struct {
	mu        sync.Mutex // guards idleAt
	idleAt    time.Time  // when all queued data will have been transmitted
	bytesSent atomic.Int64
}

// startShaper listens on addr and proxies connections to server over the link l.
func startShaper(addr, server string, l link) (*shaper, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	s := &shaper{link: l, listener: listener, server: server, conns: map[net.Conn]bool{}}
	s.wg.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			s.wg.Go(func() { s.proxy(c) })
		}
	})
	return s, nil
}

// stop closes the listener and all connections.
func (s *shaper) stop() {
	s.listener.Close()
	s.mu.Lock()
	s.closed = true
	for c := range s.conns {
		c.Close()
	}
	s.mu.Unlock()
	s.wg.Wait()
}

// drop is like stop, but simulates a line that fails. The data in transit is lost, and the server is not interrupted
// until it has processed what it has received.
func (s *shaper) drop() {
	s.isDown.Store(true)
	s.listener.Close()
	s.mu.Lock()
	s.closed = true
	for c := range s.conns {
		if c.RemoteAddr().String() != s.server {
			c.Close()
		}
	}
	s.mu.Unlock()
	s.wg.Wait()
}

// track registers c to be closed by stop. If the shaper has already stopped, it closes c and returns false.
func (s *shaper) track(c net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		c.Close()
		return false
	}
	s.conns[c] = true
	return true
}

func (s *shaper) closeConn(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	c.Close()
}

func (s *shaper) proxy(client net.Conn) {
	if !s.track(client) {
		return
	}
	defer s.closeConn(client)
	// The kernel completed the TCP handshake immediately. Over the link it would take a round trip.
	time.Sleep(2 * s.link.delay)
	upstream, err := net.Dial("tcp", s.server)
	if err != nil || !s.track(upstream) {
		return
	}
	defer s.closeConn(upstream)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.forward(client, upstream, &s.in)
	}()
	s.forward(upstream, client, &s.out)
	<-done
}

// packet is data in transit on the link.
type packet struct {
	data      []byte
	arrivesAt time.Time
}

// forward copies data from src to dst at the link's rate and delay, until the stream ends.
func (s *shaper) forward(dst, src net.Conn, d *direction) {
	inFlight := make(chan packet, 4096)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for p := range inFlight {
			time.Sleep(time.Until(p.arrivesAt))
			if s.isDown.Load() {
				continue
			}
			if _, err := dst.Write(p.data); err != nil {
				src.Close()
			}
			d.bytesSent.Add(int64(len(p.data)))
		}
		if t, ok := dst.(*net.TCPConn); ok {
			t.CloseWrite()
		}
	}()
	for {
		b := make([]byte, segmentSize)
		n, err := src.Read(b)
		if n > 0 {
			arrivesAt := d.send(n, s.link)
			inFlight <- packet{b[:n], arrivesAt}
			s.link.waitToSend(arrivesAt)
		}
		if err != nil {
			break
		}
	}
	close(inFlight)
	<-done
}

// waitToSend blocks a connection until its latest packet, which arrives at the given time, is within maxQueueDelay
// of being transmitted. Busy connections thus take turns, and get equal shares of the rate.
func (l link) waitToSend(arrivesAt time.Time) {
	time.Sleep(time.Until(arrivesAt.Add(-l.delay - maxQueueDelay)))
}

// send queues n bytes for transmission and returns their arrival time.
func (d *direction) send(n int, l link) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); d.idleAt.Before(now) {
		d.idleAt = now
	}
	d.idleAt = d.idleAt.Add(time.Duration(float64(n) / l.rate * float64(time.Second)))
	return d.idleAt.Add(l.delay)
}

// utilization measures, over the given duration, the fraction of the link's capacity used toward the customer's
// server.
func (s *shaper) utilization(ctx context.Context, duration time.Duration) (float64, error) {
	before, start := s.out.bytesSent.Load(), time.Now()
	select {
	case <-time.After(duration):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	return float64(s.out.bytesSent.Load()-before) / (s.link.rate * time.Since(start).Seconds()), nil
}
