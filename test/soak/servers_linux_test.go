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
	mended = 38 * time.Hour // Tuesday 14:00: the misconfigured servers are set right
	filled = 60 * time.Hour // Wednesday 12:00: disks of customers are full
	freed  = 84 * time.Hour // Thursday 12:00: no longer
)

// mailboxes are the recipients that customers have.
var mailboxes = []string{"info", "verkoop", "jan"}

// slowly lets each answer take a while.
type slowly struct{ net.Conn }

func (c slowly) Write(b []byte) (int, error) {
	time.Sleep(50 * time.Millisecond)
	return c.Conn.Write(b)
}

// played is the behaviour of one server that is not a real program.
type played struct {
	harness.SMTPSink
	wrap func(net.Conn) net.Conn
}

func (s *played) hold(c net.Conn) {
	if s.wrap != nil {
		c = s.wrap(c)
	}
	s.Serve(c)
}

// serverOf gives the server of a customer; now is the time of the story.
func serverOf(kind string, now func() time.Duration) *played {
	s := &played{}
	s.Extensions = []string{"PIPELINING", "8BITMIME", "SIZE 104857600"}
	switch kind {
	case "modern":
		s.Extensions = append(s.Extensions, "CHUNKING", "SMTPUTF8")
	case "old":
		s.HELOOnly = true
	case "slow":
		s.wrap = func(c net.Conn) net.Conn { return slowly{c} }
	case "strict":
		s.RejectRcpt = func(to string) string {
			if exists(to) {
				return ""
			}
			return "550 5.1.1 no such user here"
		}
	case "full":
		s.RejectMessage = func(harness.ReceivedMessage) string {
			if t := now(); t < filled || t > freed {
				return ""
			}
			return "452 4.3.1 insufficient system storage"
		}
	case "greylists":
		s.RejectRcpt = greylist()
	case "misconfigured":
		s.RejectRcpt = func(string) string {
			if now() > mended {
				return ""
			}
			return "554 5.7.1 relay access denied"
		}
	case "moody":
		var mu sync.Mutex
		asked := 0
		s.ShuttingDown = func() bool { mu.Lock(); defer mu.Unlock(); asked++; return asked%4 == 0 }
	}
	return s
}

// greylist asks each recipient's first client to come again.
func greylist() func(to string) string {
	var mu sync.Mutex
	met := map[string]int{}
	return func(to string) string {
		mu.Lock()
		defer mu.Unlock()
		if met[to]++; met[to] <= 2 {
			return "451 4.7.1 greylisted, please come again"
		}
		return ""
	}
}

// exists reports whether the argument of a RCPT names one of the mailboxes.
func exists(to string) bool {
	for _, m := range mailboxes {
		if strings.HasPrefix(strings.ToLower(to), "to:<"+m+"@") {
			return true
		}
	}
	return false
}

// listen takes connections at an address until it is closed.
func listen(addr string, hold func(net.Conn)) (net.Listener, error) {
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
			go func() { defer c.Close(); hold(c) }()
		}
	}()
	return l, nil
}
