package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// bulkSender is an SMTP load generator that, unlike smtp-source, can send to many arbitrary recipients. Each
// message has one recipient, and each connection has one message in flight.
type bulkSender struct {
	addrs       []string // server addresses, assigned to connections round-robin
	connections int
	size        int                // message size in bytes, including the header
	to          func(i int) string // the recipient of message i
	messages    []testMessage      // sent in rotation; nil means random messages
	accepted    atomic.Int64

	// With retry, a message that gets a 4xx reply is sent again after deferralPause, and counted in deferred.
	retry    bool
	deferred atomic.Int64

	// compose, if not nil, returns message i and its recipient, in place of size, to and messages.
	compose func(i int) (m testMessage, to string)

	// dialEach, if not nil, opens a new session for every message.
	dialEach func(ctx context.Context, addr string) (*smtpConn, error)
}

// send sends the messages with numbers in [from, end). It returns nil early if stop is closed, and returns an error
// at the first message that is not accepted.
func (s *bulkSender) send(ctx context.Context, from, end int, stop <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var next atomic.Int64
	next.Store(int64(from))
	errs := make([]error, s.connections)
	var wg sync.WaitGroup
	for w := range s.connections {
		wg.Go(func() {
			if errs[w] = s.runWorker(ctx, w, &next, end, stop); errs[w] != nil {
				cancel()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// runWorker sends one message at a time, taking their numbers from next.
func (s *bulkSender) runWorker(ctx context.Context, worker int, next *atomic.Int64, end int, stop <-chan struct{}) (err error) {
	addr, rng := s.addrs[worker%len(s.addrs)], rand.New(rand.NewPCG(uint64(s.size), uint64(worker)))
	var reused *smtpConn
	if s.dialEach == nil {
		if reused, err = dialSMTP(ctx, addr); err != nil {
			return err
		}
		defer reused.Close()
		defer context.AfterFunc(ctx, func() { reused.Close() })()
	}
	var lastData string
	var terminated []byte // lastData followed by the end-of-data marker
	for {
		select {
		case <-stop:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
		i := int(next.Add(1)) - 1
		if i >= end {
			if reused == nil {
				return nil
			}
			return exchange(reused, reused.r, "QUIT\r\n", "221")
		}
		m, to := s.message(rng, i)
		envelope := "MAIL FROM:<" + m.from + ">\r\nRCPT TO:<" + to + ">\r\nDATA\r\n"
		if m.data != lastData { // copy a repeated message only once
			lastData, terminated = m.data, append(append(terminated[:0], m.data...), ".\r\n"...)
		}
		if reused != nil {
			err = s.transact(reused, reused.r, envelope, terminated)
		} else {
			err = s.transactInNewSession(ctx, addr, envelope, terminated)
		}
		if err != nil {
			return err
		}
		s.accepted.Add(1)
	}
}

func (s *bulkSender) transactInNewSession(ctx context.Context, addr, envelope string, data []byte) error {
	c, err := s.dialEach(ctx, addr)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if err := s.transact(c, c.r, envelope, data); err != nil {
		return err
	}
	return exchange(c, c.r, "QUIT\r\n", "221")
}

const deferralPause = 500 * time.Millisecond

// transact sends one message, whose data includes the end-of-data marker.
func (s *bulkSender) transact(c net.Conn, r *bufio.Reader, envelope string, data []byte) error {
	for {
		var err error
		if s.retry { // one command at a time, so that a deferral leaves no replies pending
			for command := range strings.Lines(envelope) {
				if err == nil {
					err = exchange(c, r, command, "")
				}
			}
		} else {
			err = exchange(c, r, envelope, "250", "250", "354")
		}
		if err == nil {
			_, err = c.Write(data)
		}
		if err == nil {
			err = exchange(c, r, "", "250")
		}
		if !s.retry || !errors.Is(err, errDeferred) {
			return err
		}
		s.deferred.Add(1)
		time.Sleep(deferralPause)
		if err := exchange(c, r, "RSET\r\n", "250"); err != nil {
			return err
		}
	}
}

// message returns message i and its recipient.
func (s *bulkSender) message(rng *rand.Rand, i int) (m testMessage, to string) {
	switch {
	case s.compose != nil:
		return s.compose(i)
	case s.messages != nil:
		return s.messages[i%len(s.messages)], s.to(i)
	}
	return testMessage{sender, randomMessage(rng, s.size)}, s.to(i)
}

var errDeferred = errors.New("deferred")

// exchange sends request, unless it is empty, and reads one reply for each prefix in want. It returns an error if a
// reply is negative or lacks its prefix.
func exchange(c net.Conn, r *bufio.Reader, request string, want ...string) error {
	c.SetDeadline(time.Now().Add(time.Minute))
	if request != "" {
		if _, err := c.Write([]byte(request)); err != nil {
			return err
		}
	}
	for _, w := range want {
		got, err := readReply(r)
		if err != nil {
			return err
		}
		switch {
		case strings.HasPrefix(got, "4"):
			return fmt.Errorf("%w: %q", errDeferred, got)
		case strings.HasPrefix(got, "5") || !strings.HasPrefix(got, w):
			return fmt.Errorf("unexpected reply %q", got)
		}
	}
	return nil
}
