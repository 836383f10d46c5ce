package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// link is a customer's line: what leaves arrives after delay, and not more than
// rate bytes per second, over all connections together. Only the octets of the
// connections count, not the headers of their packets.
type link struct {
	rate  float64 // bytes per second, each way
	delay time.Duration
}

const (
	segmentSize   = 1448                  // bytes that travel together
	maxQueueDelay = 50 * time.Millisecond // of the line's rate, that wait at its beginning
)

// shaper is a line with a listener at its beginning and the customer's server at
// its end.
type shaper struct {
	link     link
	listener net.Listener
	server   string
	out, in  direction // to the server, and back
	wg       sync.WaitGroup

	mu     sync.Mutex // guards what follows
	conns  map[net.Conn]bool
	closed bool
}

// direction is one way of the line; all connections take turns on it.
type direction struct {
	mu        sync.Mutex // guards free
	idleAt    time.Time  // when all that was sent has left
	bytesSent atomic.Int64
}

// startShaper listens on an address and passes connections on to the server.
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

// stop cuts the line.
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

// track notes a connection for stop; false: the line is cut already.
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
	// The system has answered at once; over the line that takes a round trip.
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

// packet is on its way; one without data is the end of the stream.
type packet struct {
	data      []byte
	arrivesAt time.Time // of its arrival
}

// forward carries octets one way until the stream ends.
func (s *shaper) forward(dst, src net.Conn, d *direction) {
	inFlight := make(chan packet, 4096)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for p := range inFlight {
			time.Sleep(time.Until(p.arrivesAt))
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
		d.wait()
		b := make([]byte, segmentSize)
		n, err := src.Read(b)
		if n > 0 {
			inFlight <- packet{b[:n], d.send(n, s.link)}
		}
		if err != nil {
			break
		}
	}
	close(inFlight)
	<-done
}

// wait until there is room at the line's beginning.
func (d *direction) wait() {
	for {
		d.mu.Lock()
		backlog := time.Until(d.idleAt)
		d.mu.Unlock()
		if backlog <= maxQueueDelay {
			return
		}
		time.Sleep(backlog - maxQueueDelay)
	}
}

// send puts n bytes on the line and says when they arrive.
func (d *direction) send(n int, l link) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); d.idleAt.Before(now) {
		d.idleAt = now
	}
	d.idleAt = d.idleAt.Add(time.Duration(float64(n) / l.rate * float64(time.Second)))
	return d.idleAt.Add(l.delay)
}

// utilization is the part of the line's way to the server that was used in a time.
func (s *shaper) utilization(ctx context.Context, duration time.Duration) (float64, error) {
	before, start := s.out.bytesSent.Load(), time.Now()
	select {
	case <-time.After(duration):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	return float64(s.out.bytesSent.Load()-before) / (s.link.rate * time.Since(start).Seconds()), nil
}
