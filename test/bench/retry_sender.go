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

// senderPool is a load generator that fails over as real mail servers do. If a server refuses the connection,
// closes it or replies 4xx, the message is immediately retried at the next server. smtp-source is unsuitable
// because it exits at the first failure and does not time messages.
type senderPool struct {
	addrs       []string
	sessions    int           // number of sessions per address
	size        int           // message size in bytes
	pause       time.Duration // pause between a session's messages
	maxMessages int           // total messages per session; 0 means unlimited
	stopCh      chan struct{} // closed to stop sending

	wg sync.WaitGroup
	mu sync.Mutex // guards the fields below
	failureCounts
	accepted []acceptedMessage
}

// failureCounts records the failures of a senderPool.
type failureCounts struct {
	failedRounds int // times that a message was tried at every server without success
	connErrors   int // connections refused, or lost before a message was acknowledged
	unknown      int // connErrors in which the message may have been accepted
	deferrals    map[string]int
	fatal        error // permanent errors, which are not retried
}

// acceptedMessage describes a message that a server acknowledged.
type acceptedMessage struct {
	name        string // local part of the sender, unique to this message
	serverIndex int    // index of the accepting server in senderPool.addrs
	startedAt   time.Time
	sentAt      time.Time // when the data and end-of-data marker were sent
	ackedAt     time.Time // when the 250 reply arrived
	attempts    int
}

// maxMessagesPerConn is the number of messages after which a sender disconnects and returns to its preferred
// server.
const maxMessagesPerConn = 100

func newSenderPool(addrs []string, sessions int, pause time.Duration) *senderPool {
	return &senderPool{addrs: addrs, sessions: sessions, size: 4096, pause: pause, stopCh: make(chan struct{}), deferrals: map[string]int{}}
}

// start starts all sessions in the background.
func (p *senderPool) start(ctx context.Context) {
	for i := range p.sessions * len(p.addrs) {
		p.wg.Go(func() {
			s := &retrySender{senderPool: p, id: i, preferred: i % len(p.addrs), rng: rand.New(rand.NewPCG(7, uint64(i)))}
			s.run(ctx)
			s.quit()
		})
	}
}

// stop waits for the messages in flight, ends the sessions and returns any permanent errors.
func (p *senderPool) stop() error {
	close(p.stopCh)
	p.wg.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fatal
}

// acceptedMessages returns the messages acknowledged so far.
func (p *senderPool) acceptedMessages() []acceptedMessage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.accepted)
}

// retrySender is one session of a senderPool. It sends one message at a time.
type retrySender struct {
	*senderPool
	id        int
	preferred int // index of the server to try first
	rng       *rand.Rand

	conn    net.Conn // nil if not connected
	r       *bufio.Reader
	current int // index of the connected server
	sent    int // number of messages sent over conn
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

// retryDelay is the pause after a message has failed at every server.
const retryDelay = 100 * time.Millisecond

// send tries the servers in order until one accepts the message, a permanent error occurs or ctx is done.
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

// tempError is a 4xx reply.
type tempError string

func (e tempError) Error() string { return "temporary failure: " + string(e) }

// recordFailure counts a temporary failure and returns true. It returns false if err is permanent.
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

// attempt sends a message to the current server, connecting first if necessary.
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
		if _, ok := errors.AsType[tempError](err); !ok {
			err = errors.Join(err, errOutcomeUnknown)
		}
		return err
	}
	m.serverIndex, m.ackedAt = s.current, time.Now()
	s.sent++
	return nil
}

// exchange is like the function exchange, but returns errors that recordFailure can classify.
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

// quit sends QUIT and closes the connection, if there is one.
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

// ackLatencies returns the sorted latencies from the end of data to the 250 reply, in milliseconds, of the messages
// acknowledged in [from, to).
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

// formatDeferrals formats the number of 4xx replies by reply code.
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
