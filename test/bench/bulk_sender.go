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

// bulkSender brings mail for many recipients, which smtp-source cannot: each message
// has one, and a connection has one message on its way.
type bulkSender struct {
	addrs       []string // connections take turns
	connections int
	size        int                // of a message with its header, in bytes
	to          func(i int) string // the recipient of message i
	messages    []testMessage      // in turn; nil: messages of chance
	accepted    atomic.Int64
}

// send sends messages from up to below end; it stops early, with no error, when
// stopped is closed, and at the first message that is not taken.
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

// runWorker is one connection.
func (s *bulkSender) runWorker(ctx context.Context, worker int, next *atomic.Int64, end int, stop <-chan struct{}) error {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp", s.addrs[worker%len(s.addrs)])
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	r := bufio.NewReader(c)
	rng := rand.New(rand.NewPCG(uint64(s.size), uint64(worker)))
	if err := exchange(c, r, "", "220"); err != nil {
		return err
	}
	if err := exchange(c, r, "EHLO bench.example\r\n", "250"); err != nil {
		return err
	}
	var lastData string
	var terminated []byte // it, with its dot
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
			return exchange(c, r, "QUIT\r\n", "221")
		}
		m := testMessage{from: sender}
		if s.messages != nil {
			m = s.messages[i%len(s.messages)]
		} else {
			m.data = randomMessage(rng, s.size)
		}
		envelope := "MAIL FROM:<" + m.from + ">\r\nRCPT TO:<" + s.to(i) + ">\r\nDATA\r\n"
		if err := exchange(c, r, envelope, "250", "250", "354"); err != nil {
			return err
		}
		if m.data != lastData { // one letter that is sent again and again is copied once
			lastData, terminated = m.data, append(append(terminated[:0], m.data...), ".\r\n"...)
		}
		if _, err := c.Write(terminated); err != nil {
			return err
		}
		if err := exchange(c, r, "", "250"); err != nil {
			return err
		}
		s.accepted.Add(1)
	}
}

// exchange says something and wants replies that begin so.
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
		if !strings.HasPrefix(got, w) {
			return fmt.Errorf("unexpected reply %q", got)
		}
	}
	return nil
}
