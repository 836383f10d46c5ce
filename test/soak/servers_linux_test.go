package soak

import (
	"net"
	"strings"
	"sync"
	"time"

	"bsmtpd/test/harness"
)

// Simulated times at which the faults of some customers' servers begin or end.
var (
	misconfigFixedAt = 38 * time.Hour // Tuesday 14:00
	diskFullAt       = 60 * time.Hour // Wednesday 12:00
	diskFreedAt      = 84 * time.Hour // Thursday 12:00
)

// mailboxes lists the local parts that exist in every customer's domain.
var mailboxes = []string{"info", "verkoop", "jan"}

// slowConn is a connection that delays each write.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(50 * time.Millisecond)
	return c.Conn.Write(b)
}

// fakeServer is an in-process SMTP server with configurable faults.
type fakeServer struct {
	harness.SMTPSink
	wrap func(net.Conn) net.Conn
}

func (s *fakeServer) handle(c net.Conn) {
	if s.wrap != nil {
		c = s.wrap(c)
	}
	s.Serve(c)
}

// newCustomerServer returns a customer's server of the given kind. now returns the simulated time.
func newCustomerServer(kind string, now func() time.Duration) *fakeServer {
	s := &fakeServer{}
	s.Extensions = []string{"PIPELINING", "8BITMIME", "SIZE 104857600"}
	switch kind {
	case "modern":
		s.Extensions = append(s.Extensions, "CHUNKING", "SMTPUTF8")
	case "old":
		s.HELOOnly = true
	case "slow":
		s.wrap = func(c net.Conn) net.Conn { return slowConn{c} }
	case "strict":
		s.RejectRcpt = func(to string) string {
			if mailboxExists(to) {
				return ""
			}
			return "550 5.1.1 no such user here"
		}
	case "full":
		s.RejectMessage = func(harness.ReceivedMessage) string {
			if t := now(); t < diskFullAt || t > diskFreedAt {
				return ""
			}
			return "452 4.3.1 insufficient system storage"
		}
	case "greylists":
		s.RejectRcpt = greylist()
	case "misconfigured":
		s.RejectRcpt = func(string) string {
			if now() > misconfigFixedAt {
				return ""
			}
			return "554 5.7.1 relay access denied"
		}
	case "moody":
		var mu sync.Mutex
		transactions := 0
		s.ShuttingDown = func() bool { mu.Lock(); defer mu.Unlock(); transactions++; return transactions%4 == 0 }
	}
	return s
}

// greylist returns a RCPT check that defers the first two attempts for each recipient.
func greylist() func(to string) string {
	var mu sync.Mutex
	attempts := map[string]int{}
	return func(to string) string {
		mu.Lock()
		defer mu.Unlock()
		if attempts[to]++; attempts[to] <= 2 {
			return "451 4.7.1 greylisted, please come again"
		}
		return ""
	}
}

// mailboxExists reports whether a RCPT argument names one of mailboxes.
func mailboxExists(to string) bool {
	for _, m := range mailboxes {
		if strings.HasPrefix(strings.ToLower(to), "to:<"+m+"@") {
			return true
		}
	}
	return false
}

// listen calls handle for each connection to addr, until the returned listener is closed.
func listen(addr string, handle func(net.Conn)) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); handle(c) }()
		}
	}()
	return l, nil
}
