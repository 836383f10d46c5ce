package soak

import (
	"net"
	"strings"
	"sync"
	"time"

	"bsmtpd/test/harness"
)

// times says when in the week something is the matter with some servers.
var (
	misconfigFixedAt = 38 * time.Hour // Tuesday 14:00: the misconfigured servers are set right
	diskFullAt       = 60 * time.Hour // Wednesday 12:00: disks of customers are full
	diskFreedAt      = 84 * time.Hour // Thursday 12:00: no longer
)

// mailboxes are the recipients that customers have.
var mailboxes = []string{"info", "verkoop", "jan"}

// slowConn lets each answer take a while.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(50 * time.Millisecond)
	return c.Conn.Write(b)
}

// fakeServer is the behaviour of one server that is not a real program.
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

// newCustomerServer gives the server of a customer; now is the time of the story.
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

// greylist asks each recipient's first client to come again.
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

// mailboxExists reports whether the argument of a RCPT names one of the mailboxes.
func mailboxExists(to string) bool {
	for _, m := range mailboxes {
		if strings.HasPrefix(strings.ToLower(to), "to:<"+m+"@") {
			return true
		}
	}
	return false
}

// listen takes connections at an address until it is closed.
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
