package loginevents

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime/debug"
	"sync"
	"time"

	"layeh.com/radius"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/stack"
)

const (
	readBufferBytes = 4 << 20 // socket receive buffer, sized for the burst from a restarting NAS
	readRetryDelay  = 100 * time.Millisecond
)

// Reasons for dropping a packet, used in metrics and logs.
const (
	dropClient        = "client"
	dropAuthenticator = "authenticator"
	dropMalformed     = "malformed"
	dropCode          = "code"
	dropStatus        = "status"
	dropFlood         = "flood"
	dropFailed        = "failed"
	dropPanic         = "panic"
)

// request is an authenticated packet from a configured client.
type request struct {
	raw      []byte
	from     net.Addr
	source   netip.Addr
	secret   []byte
	key      requestKey
	received time.Time
}

// serveRadius serves accounting requests (RFC 2866). One goroutine reads packets and drops invalid ones. A fixed
// pool of workers commits the events and responds.
func (s *Server) serveRadius(ctx context.Context) error {
	queue := make(chan request, s.cfg.Radius.QueueSize)
	cache := newReplyCache()
	// Requests in progress have stopGrace to finish after ctx is canceled.
	workCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var workers sync.WaitGroup
	for range s.cfg.Radius.Workers {
		workers.Go(func() {
			for r := range queue {
				stack.Grow() // the garbage collector shrinks the stack of an idle worker
				s.metrics.queued.Set(float64(len(queue)))
				cache.end(r.key, s.handleRequest(workCtx, r))
			}
		})
	}
	stop := context.AfterFunc(ctx, func() { s.conn.SetReadDeadline(time.Now()) })
	defer stop()
	err := s.readRadius(ctx, queue, cache)
	grace := time.AfterFunc(stopGrace, cancel)
	defer grace.Stop()
	close(queue)
	workers.Wait()
	if cerr := s.conn.Close(); err == nil && cerr != nil {
		err = cerr
	}
	return err
}

func (s *Server) readRadius(ctx context.Context, queue chan<- request, cache *replyCache) error {
	buf := make([]byte, radius.MaxPacketLength+1)
	for {
		n, from, err := s.conn.ReadFrom(buf)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("login.radius.listen: %w", err)
		case err != nil:
			s.drop(dropMalformed, "network", err.Error())
			if host.Sleep(ctx, readRetryDelay) != nil {
				return nil
			}
			continue
		}
		r, ok := s.admit(buf[:n], from)
		if !ok {
			continue
		}
		reply, isNew := cache.begin(r.key)
		if !isNew {
			s.metrics.retransmits.Inc()
			if reply != nil {
				s.conn.WriteTo(reply, from)
			}
			continue
		}
		select {
		case queue <- r:
		default:
			cache.end(r.key, nil)
			s.drop(dropFlood, from.String(), fmt.Sprintf("%d requests are waiting for a worker", cap(queue)))
		}
	}
}

// admit checks that a packet is authentic and from a configured client, and returns a request with a copy of it.
func (s *Server) admit(b []byte, from net.Addr) (request, bool) {
	source, err := netip.ParseAddrPort(from.String())
	if err != nil {
		s.drop(dropClient, from.String(), "no IP address")
		return request{}, false
	}
	c := s.settings.Load().clients.find(source.Addr())
	if c == nil {
		s.drop(dropClient, from.String(), "not in login.radius.clients")
		return request{}, false
	}
	raw := trimPadding(b)
	if raw == nil {
		s.drop(dropMalformed, from.String(), "not a RADIUS packet")
		return request{}, false
	}
	switch code := radius.Code(raw[0]); code {
	case radius.CodeAccountingRequest, radius.CodeStatusServer:
	default:
		s.drop(dropCode, from.String(), code.String()+" is not valid on an accounting port")
		return request{}, false
	}
	if !isAuthentic(raw, c.secret) {
		s.drop(dropAuthenticator, from.String(), "invalid authenticator; check the shared secret")
		return request{}, false
	}
	raw = append([]byte(nil), raw...)
	return request{raw: raw, from: from, source: source.Addr().Unmap(), secret: c.secret,
		key: keyOf(raw, source), received: time.Now()}, true
}

// handleRequest processes one request and returns its response, or nil if there is none.
func (s *Server) handleRequest(ctx context.Context, r request) (reply []byte) {
	defer func() {
		if p := recover(); p != nil {
			reply = nil
			s.drop(dropPanic, r.from.String(), fmt.Sprintf("%v\n%s", p, debug.Stack()))
		}
	}()
	p, err := radius.Parse(r.raw, r.secret)
	if err != nil {
		s.drop(dropMalformed, r.from.String(), err.Error())
		return nil
	}
	if p.Code == radius.CodeAccountingRequest && !s.recordAccounting(ctx, p, r) {
		return nil
	}
	if reply, err = encodeResponse(p); err != nil {
		s.drop(dropMalformed, r.from.String(), err.Error())
		return nil
	}
	if _, err := s.conn.WriteTo(reply, r.from); err != nil {
		// The client will retransmit and get the cached response.
		s.log.Warn("cannot send RADIUS response", "to", r.from.String(), "error", err)
	}
	s.metrics.latency.Observe(time.Since(r.received).Seconds())
	return reply
}

// recordAccounting records an Accounting-Request and reports whether to acknowledge it. A request that can never be
// recorded is also acknowledged, because retransmitting it would not help.
func (s *Server) recordAccounting(ctx context.Context, p *radius.Packet, r request) bool {
	a, err := readAccounting(p, r.source)
	if err != nil {
		s.drop(dropStatus, r.from.String(), err.Error())
		return true // otherwise a proxy would retransmit it forever and hold back later requests
	}
	s.nasNames.observe(a.nasID, a.nasAddr)
	e := a.event
	fixUnsetClock(&e, r.received)
	switch e.Kind {
	case 0:
		return true
	case directory.EventOn, directory.EventOff:
	default:
		setUser(&e, a.userName, s.settings.Load().stripRealm) // an invalid login is unknown, unless it is a RADIUS name
		e.Details.Unnamed = e.UserName.Full == "" && e.Kind != directory.EventStart && e.Session != ""
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Radius.Timeout)
	defer cancel()
	if _, err := s.submit(ctx, e, r.from.String()); err != nil && !isPermanent(err) {
		s.metrics.dropped.WithLabelValues(dropFailed).Inc()
		return false
	}
	return true
}

func (s *Server) drop(reason, from, detail string) {
	s.metrics.dropped.WithLabelValues(reason).Inc()
	s.drops.record(reason, from, detail)
}
