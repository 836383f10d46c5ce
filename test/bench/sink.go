package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"strconv"
	"sync"
	"time"
)

// sink runs smtp-sink as the customer's server and tracks its message counter.
type sink struct {
	proc *process

	mu          sync.Mutex // guards the fields below
	count       int
	first, last time.Time // arrival times of the first and the latest message
}

// startSink starts smtp-sink on addr and waits until it accepts connections.
func startSink(ctx context.Context, addr string) (*sink, error) {
	s := &sink{}
	cmd := exec.Command(smtpSink, "-4", "-c", "-m", "2000", addr, "1024")
	cmd.Stdout = &counterParser{s: s}
	var err error
	if s.proc, err = startProcess(cmd); err != nil {
		return nil, err
	}
	err = waitUntil(ctx, 5*time.Millisecond, "smtp-sink is listening", func() (bool, error) {
		if !s.proc.alive() {
			return false, fmt.Errorf("smtp-sink has exited")
		}
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err == nil, err
	})
	if err != nil {
		s.stop()
	}
	return s, err
}

func (s *sink) stop() { s.proc.stop(5 * time.Second) }

// received returns the number of messages received and the arrival times of the first and the latest.
func (s *sink) received() (count int, first, last time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count, s.first, s.last
}

// wait waits until the sink has received a total of count messages.
func (s *sink) wait(ctx context.Context, count int) error {
	return waitUntil(ctx, 10*time.Millisecond, fmt.Sprintf("%d messages have arrived", count), func() (bool, error) {
		n, _, _ := s.received()
		return n >= count, nil
	})
}

// counterParser updates a sink from the status line that smtp-sink prints repeatedly, such as "sess=3 quit=2
// mesg=17".
type counterParser struct {
	s    *sink
	tail []byte // end of the output so far, which may hold an incomplete count
}

var messageCountRE = regexp.MustCompile(`mesg=(\d+)[^\d]`)

func (c *counterParser) Write(b []byte) (int, error) {
	now := time.Now()
	c.tail = append(c.tail, b...)
	if matches := messageCountRE.FindAllSubmatch(c.tail, -1); len(matches) > 0 {
		n, _ := strconv.Atoi(string(matches[len(matches)-1][1]))
		c.s.mu.Lock()
		if n > c.s.count {
			if c.s.count == 0 {
				c.s.first = now
			}
			c.s.count, c.s.last = n, now
		}
		c.s.mu.Unlock()
	}
	if i := bytes.LastIndex(c.tail, []byte("mesg=")); i > 0 {
		c.tail = append(c.tail[:0], c.tail[i:]...)
	}
	return len(b), nil
}
