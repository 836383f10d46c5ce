package upgrade

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/smtp"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

const fromHeader = "From: " + senderAddress + "\r\n"

// startSenders starts count senders that send mail to the cluster until stop is called. Like a real mail server, a
// sender tries the next node after a refused connection or a 421 reply. Any other deferral is a violation, unless
// allowDeferral is set.
func (l *ledger) startSenders(t testing.TB, tc testCluster, count int, allowDeferral bool) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for i := range count {
		s := l.newSender(tc)
		s.nodeIndex, s.rnd, s.allowDeferral = i, rand.New(rand.NewPCG(1, uint64(i))), allowDeferral
		wg.Go(func() {
			defer s.quit()
			for ctx.Err() == nil {
				s.send()
				time.Sleep(time.Duration(s.rnd.IntN(40)) * time.Millisecond)
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

// sender is an SMTP client with at most one connection, to the node selected by nodeIndex.
type sender struct {
	ledger        *ledger
	nodes         testCluster
	nodeIndex     int
	allowDeferral bool
	rnd           *rand.Rand
	conn          *harness.SMTPClient
	remaining     int // messages left before it disconnects
}

func (l *ledger) newSender(tc testCluster) *sender {
	return &sender{ledger: l, nodes: tc, rnd: rand.New(rand.NewPCG(5, 6))}
}

func (s *sender) quit() {
	if s.conn != nil {
		s.conn.Send("QUIT\r\n")
		s.conn.Close()
		s.conn = nil
	}
}

func (s *sender) sendN(count int) {
	for range count {
		s.send()
	}
	s.quit()
}

// send sends jansen one message, failing over between the nodes, and records the outcome.
func (s *sender) send() {
	number, message := s.ledger.newMessage(fromHeader, 1+s.rnd.IntN(500))
	start := time.Now()
	for range 3 * len(s.nodes) { // a node is down only briefly
		reply, sent := s.attempt(customerAddress, message)
		if accepted(reply) {
			s.ledger.expect(number, customerAddress)
			s.ledger.mu.Lock()
			s.ledger.maxLatency = max(s.ledger.maxLatency, time.Since(start))
			s.ledger.mu.Unlock()
			return
		}
		s.quit()
		nodeDown := !sent && (reply == "" || strings.HasPrefix(reply, "421"))
		if !nodeDown && !(s.allowDeferral && deferred(reply)) {
			s.ledger.recordViolation("message %d at %s: %s", number, s.node().Name(), cmp.Or(reply, "no reply to the message data"))
			return
		}
		s.nodeIndex++
		s.ledger.mu.Lock()
		s.ledger.failovers++
		s.ledger.mu.Unlock()
	}
	if !s.allowDeferral {
		s.ledger.recordViolation("message %d: no node accepts it", number)
	}
}

func (s *sender) node() *server { return s.nodes[s.nodeIndex%len(s.nodes)] }

// attempt sends a message to the current node. It returns the last reply, or "" if the connection failed, and reports
// whether the message data was sent.
func (s *sender) attempt(recipient, message string) (reply string, sent bool) {
	if s.conn == nil {
		if s.conn, reply = harness.DialSMTP(s.node().smtp, harness.Timeout); s.conn == nil {
			return reply, false
		}
		s.remaining = 20
	}
	for _, step := range [][2]string{{"MAIL FROM:<" + senderAddress + ">", "250"}, {"RCPT TO:<" + recipient + ">", "250"}, {"DATA", "354"}} {
		s.conn.Send(step[0] + "\r\n")
		if reply = s.conn.ReadReply(); !strings.HasPrefix(reply, step[1]) {
			return reply, false
		}
	}
	s.conn.Send(message + ".\r\n")
	reply = s.conn.ReadReply()
	if s.remaining--; s.remaining == 0 {
		s.quit()
	}
	return reply, true
}

func accepted(reply string) bool { return strings.HasPrefix(reply, "250") }
func deferred(reply string) bool { return strings.HasPrefix(reply, "4") }

// offer sends one message to the node's MX listener and returns the last reply.
func (s *server) offer(recipient, message string) (reply string) {
	snd := sender{nodes: testCluster{s}}
	defer snd.quit()
	reply, _ = snd.attempt(recipient, message)
	return reply
}

// mustAccept is like offer, but fails the test unless the node accepts the message at the first attempt.
func (s *server) mustAccept(recipient, message string) {
	s.T.Helper()
	if reply := s.offer(recipient, message); !accepted(reply) {
		s.T.Fatalf("%s (%s) replied %q to a message for %s", s.Name(), s.build, reply, recipient)
	}
}

// startReady starts the node and returns as soon as it reports that it is ready. Start polls less often, which could
// hide a moment in which the node is ready but defers mail.
func (s *server) startReady() {
	s.T.Helper()
	s.Launch()
	for start := time.Now(); s.Readyz() != nil; time.Sleep(time.Millisecond) {
		if !s.Alive() || time.Since(start) > harness.Timeout {
			s.T.Fatalf("%s does not start:\n%s", s.Name(), s.Log().Tail(40))
		}
	}
}

// startAndSend starts the node, which must accept a message for jansen as soon as it is ready.
func (s *server) startAndSend(l *ledger) {
	s.T.Helper()
	number, message := l.newMessage(fromHeader, 1)
	s.startReady()
	s.mustAccept(customerAddress, message)
	l.expect(number, customerAddress)
}

// submit sends a message to a relay listener from a local IP address. It returns "250" or the error.
func submit(relay, localIP, from, to, message string) (reply string) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(localIP)}}
	conn, err := d.Dial("tcp", relay)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	c, err := smtp.NewClient(conn, "relay")
	if err == nil {
		err = c.Mail(from)
	}
	if err == nil {
		err = c.Rcpt(to)
	}
	if err != nil {
		return err.Error()
	}
	w, err := c.Data()
	if err == nil {
		fmt.Fprint(w, message) // Close returns the error
		err = w.Close()
	}
	if err != nil {
		return err.Error()
	}
	return "250"
}
