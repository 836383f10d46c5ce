package interop

import (
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

// sink is a destination SMTP server that stores the messages it receives, unchanged.
type sink struct {
	t        *testing.T
	addr     string
	received chan harness.ReceivedMessage
}

// newSink starts a sink. If no extensions are given, it offers PIPELINING, CHUNKING, 8BITMIME and SMTPUTF8.
func newSink(t *testing.T, extensions ...string) *sink {
	t.Helper()
	return newSinkAt(t, "127.0.0.1:0", extensions...)
}

func newSinkAt(t *testing.T, addr string, extensions ...string) *sink {
	t.Helper()
	if len(extensions) == 0 {
		extensions = []string{"PIPELINING", "CHUNKING", "8BITMIME", "SMTPUTF8"}
	}
	s := &sink{t: t, received: make(chan harness.ReceivedMessage, 10_000)}
	smtp := harness.SMTPSink{Extensions: extensions, OnMessage: func(m harness.ReceivedMessage) { s.received <- m }}
	s.addr = listen(t, addr, smtp.Serve)
	return s
}

// listen calls handle for each connection to addr until the test ends. It returns the bound address.
func listen(t *testing.T, addr string, handle func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	conns := map[net.Conn]bool{}
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			conns[c] = true
			mu.Unlock()
			wg.Go(func() {
				defer c.Close()
				handle(c)
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		mu.Lock()
		for c := range conns {
			c.Close()
		}
		mu.Unlock()
		wg.Wait()
	})
	return l.Addr().String()
}

// next waits for the next message and returns it.
func (s *sink) next() harness.ReceivedMessage {
	s.t.Helper()
	select {
	case m := <-s.received:
		return m
	case <-time.After(harness.Timeout):
		s.t.Fatal("no mail came")
		return harness.ReceivedMessage{}
	}
}

// expectNone checks that no further message has been received so far.
func (s *sink) expectNone() {
	s.t.Helper()
	select {
	case m := <-s.received:
		s.t.Fatalf("mail came that should not: %q", m.Body)
	default:
	}
}

func angleAddr(s string) string {
	_, s, _ = strings.Cut(s, "<")
	s, _, _ = strings.Cut(s, ">")
	return s
}
