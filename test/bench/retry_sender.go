package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// senderPool bring mail as real senders do: where one server does not take a message,
// because it refuses the connection, closes it, or answers 4xx, it is tried at the
// next one at once. smtp-source ends at the first refusal, and takes no times.
type senderPool struct {
	addrs       []string
	sessions    int           // at each address
	size        int           // of a message
	pause       time.Duration // of a session after each message
	maxMessages int           // messages of a session over all; 0: any number
	stopCh      chan struct{} // closed: no more

	wg sync.WaitGroup
	mu sync.Mutex // guards the rest
	failureCounts
	accepted []acceptedMessage
}

// failureCounts counts what does not go well.
type failureCounts struct {
	failedRounds int // messages that no server took when all were tried once
	connErrors   int // connections that were refused or closed before the end of a message
	unknown      int // of them those where the message may have been taken
	deferrals    map[string]int
	fatal        error // what no sender tries again
}

// acceptedMessage is a message that was taken.
type acceptedMessage struct {
	name        string // of its sender, unlike all others
	serverIndex int    // the place of the server in addrs
	startedAt   time.Time
	sentAt      time.Time // all of it was sent
	ackedAt     time.Time // the 250 to it came
	attempts    int
}

// maxMessagesPerConn messages go over a connection; then a sender asks the first server
// of its list again.
const maxMessagesPerConn = 100

func newSenderPool(addrs []string, sessions int, pause time.Duration) *senderPool {
	return &senderPool{addrs: addrs, sessions: sessions, size: 4096, pause: pause, stopCh: make(chan struct{}), failureCounts: failureCounts{deferrals: map[string]int{}}}
}

// start lets all sessions begin.
func (p *senderPool) start(ctx context.Context) {
	for i := range p.sessions * len(p.addrs) {
		p.wg.Go(func() {
			s := &retrySender{senderPool: p, id: i, preferred: i % len(p.addrs), rng: rand.New(rand.NewPCG(7, uint64(i)))}
			s.run(ctx)
			s.quit()
		})
	}
}

// stop lets messages on their way come to their end.
func (p *senderPool) stop() error {
	close(p.stopCh)
	p.wg.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fatal
}

// acceptedMessages gives what was taken so far.
func (p *senderPool) acceptedMessages() []acceptedMessage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.accepted)
}

// retrySender is one session: one message at a time.
type retrySender struct {
	*senderPool
	id        int
	preferred int // the server that it asks first
	rng       *rand.Rand

	conn    net.Conn // nil: none
	r       *bufio.Reader
	current int // the server that it is connected with
	sent    int // messages over conn
}

func (s *retrySender) run(ctx context.Context) {
	for n := 0; s.maxMessages == 0 || n < s.maxMessages; n++ {
		select {
		case <-s.stopCh:
			return
		case <-ctx.Done():
			return
		case <-time.After(s.pause):
		}
		m := acceptedMessage{name: fmt.Sprintf("m%d-%d", s.id, n), startedAt: time.Now()}
		if err := s.send(ctx, &m); err != nil {
			s.mu.Lock()
			s.fatal = errors.Join(s.fatal, err)
			s.mu.Unlock()
			return
		}
		if !m.ackedAt.IsZero() {
			s.mu.Lock()
			s.accepted = append(s.accepted, m)
			s.mu.Unlock()
		}
	}
}

// retryDelay is the pause of a sender whom no server has helped.
const retryDelay = 100 * time.Millisecond

// send brings one message to some server.
func (s *retrySender) send(ctx context.Context, m *acceptedMessage) error {
	data := randomMessage(s.rng, s.size) + ".\r\n"
	for ctx.Err() == nil {
		first := s.preferred
		if s.conn != nil && s.sent < maxMessagesPerConn {
			first = s.current
		} else {
			s.quit()
		}
		for i := range s.addrs {
			s.current = (first + i) % len(s.addrs)
			m.attempts++
			switch err := s.attempt(ctx, m, data); {
			case err == nil:
				return nil
			case s.recordFailure(err):
				s.closeConn()
			default:
				return err
			}
		}
		s.mu.Lock()
		s.failedRounds++
		s.mu.Unlock()
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
		}
	}
	return nil
}

// tempError is a reply of 4xx.
type tempError string

func (e tempError) Error() string { return "temporary failure: " + string(e) }

// recordFailure counts a failure; false: it is for good.
func (s *retrySender) recordFailure(err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var tempErr tempError
	var netErr *net.OpError
	switch {
	case errors.As(err, &tempErr):
		s.deferrals[string(tempErr)[:3]]++
	case errors.As(err, &netErr), errors.Is(err, errConnClosed):
		s.connErrors++
		if errors.Is(err, errOutcomeUnknown) {
			s.unknown++
		}
	default:
		return false
	}
	return true
}

var (
	errConnClosed     = errors.New("the server closed the connection")
	errOutcomeUnknown = errors.New("the server may have accepted the message")
)

// attempt brings a message to the server at hand.
func (s *retrySender) attempt(ctx context.Context, m *acceptedMessage, data string) error {
	if s.conn == nil {
		conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, "tcp", s.addrs[s.current])
		if err != nil {
			return err
		}
		s.conn, s.r, s.sent = conn, bufio.NewReader(conn), 0
		if err := errors.Join(s.exchange("", "220"), s.exchange("EHLO bench.example\r\n", "250")); err != nil {
			return err
		}
	}
	envelope := "MAIL FROM:<" + m.name + "@src.example>\r\nRCPT TO:<" + recipient + ">\r\nDATA\r\n"
	if err := s.exchange(envelope, "250", "250", "354"); err != nil {
		return err
	}
	m.sentAt = time.Now()
	if err := s.exchange(data, "250"); err != nil {
		var tempErr tempError
		if !errors.As(err, &tempErr) {
			err = errors.Join(err, errOutcomeUnknown)
		}
		return err
	}
	m.serverIndex, m.ackedAt = s.current, time.Now()
	s.sent++
	return nil
}

// exchange is exchange with errors by which a sender knows what to do.
func (s *retrySender) exchange(request string, want ...string) error {
	s.conn.SetDeadline(time.Now().Add(time.Minute))
	if request != "" {
		if _, err := s.conn.Write([]byte(request)); err != nil {
			return err
		}
	}
	for _, w := range want {
		got, err := readReply(s.r)
		switch {
		case err != nil:
			return errors.Join(errConnClosed, err)
		case strings.HasPrefix(got, "4"):
			return tempError(got)
		case !strings.HasPrefix(got, w):
			return fmt.Errorf("unexpected reply %q", got)
		}
	}
	return nil
}

// quit ends a connection in good order.
func (s *retrySender) quit() {
	if s.conn != nil {
		s.conn.Write([]byte("QUIT\r\n"))
	}
	s.closeConn()
}

func (s *retrySender) closeConn() {
	if s.conn != nil {
		s.conn.Close()
	}
	s.conn = nil
}

// ackLatencies gives the milliseconds from the dot to the 250 of those that were done in a
// time, sorted.
func ackLatencies(accepted []acceptedMessage, from, to time.Time) []float64 {
	var out []float64
	for _, m := range accepted {
		if !m.ackedAt.Before(from) && m.ackedAt.Before(to) {
			out = append(out, m.ackedAt.Sub(m.sentAt).Seconds()*1000)
		}
	}
	slices.Sort(out)
	return out
}

// formatDeferrals tells of replies by their codes.
func (f failureCounts) formatDeferrals() string {
	var out []string
	for _, code := range slices.Sorted(maps.Keys(f.deferrals)) {
		out = append(out, fmt.Sprintf("%s: %d", code, f.deferrals[code]))
	}
	if len(out) == 0 {
		return "no 4xx"
	}
	return strings.Join(out, ", ")
}
