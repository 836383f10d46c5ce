package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os/exec"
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

// counterPause is the time between two reads of smtp-sink's output. Without it, every message would wake this process
// and take CPU time from the server.
const counterPause = time.Millisecond

func (c *counterParser) Write(b []byte) (int, error) {
	now := time.Now()
	c.tail = append(c.tail, b...)
	complete := c.tail[:bytes.LastIndexAny(c.tail, "\r\n")+1]
	if i := bytes.LastIndex(complete, []byte("mesg=")); i >= 0 {
		n, _ := strconv.Atoi(string(bytes.TrimSpace(complete[i+len("mesg="):])))
		c.s.record(n, now)
	}
	c.tail = append(c.tail[:0], c.tail[len(complete):]...)
	time.Sleep(counterPause)
	return len(b), nil
}

// record notes that the sink had received count messages at the given time.
func (s *sink) record(count int, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if count > s.count {
		if s.count == 0 {
			s.first = at
		}
		s.count, s.last = count, at
	}
}
