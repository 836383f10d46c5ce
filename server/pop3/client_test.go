package pop3_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/server/pop3"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
	"bsmtpd/test/mailboxtest"
)

const (
	accountQueue = spool.QueueName("account/jansen")
	mailboxQueue = spool.QueueName("mailbox/jansen")
)

// testServer is a node that serves POP3 with a simulated network and clock.
type testServer struct {
	*mailboxtest.Fixture
	t    *testing.T
	stop func()
}

func withServer(t *testing.T, opts mailboxtest.Options, test func(s *testServer)) {
	synctest.Test(t, func(t *testing.T) {
		opts.Net = simnet.New().AddMachine(netip.MustParseAddr("127.0.0.1"))
		s := &testServer{Fixture: mailboxtest.New(t, opts), t: t}
		s.stop = s.Serve(s.Service.POP3(), pop3.Protocol{})
		test(s)
	})
}

func message(subject string) string { return "Subject: " + subject + "\r\n\r\ntext\r\n" }

// queuedRecipients formats the recipients of each message in a queue.
func (s *testServer) queuedRecipients(q spool.QueueName) string {
	var all []string
	var err error
	for m := range s.Node.Spool().Messages(q, 0, &err) {
		all = append(all, fmt.Sprint(m.VisibleRecipients()))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.Join(all, "")
}

func (s *testServer) wantQueued(q spool.QueueName, want string) {
	s.t.Helper()
	if got := s.queuedRecipients(q); got != want {
		s.t.Errorf("%s holds %q, want %q", q, got, want)
	}
}

// startPush tries to claim the account's queue, as a push does.
func (s *testServer) startPush() spool.ClaimResult {
	s.t.Helper()
	res, err := s.Node.Claim(context.Background(), spool.Claim{Queue: accountQueue, Node: "node1", TTL: 10 * time.Minute, Cause: spool.CauseNew})
	if err != nil {
		s.t.Fatal(err)
	}
	return res
}

// finishPush ends a push, recording the messages in sent as delivered to one recipient.
func (s *testServer) finishPush(push spool.ClaimResult, to mail.Address, sent ...mail.ID) {
	f := spool.Finish{Queue: accountQueue, Session: push.Session, Outcome: spool.OutcomeDone, Began: s.Node.Now()}
	for _, id := range sent {
		f.Results = append(f.Results, spool.Result{ID: id, To: []spool.RecipientResult{{Address: to, Status: spool.Sent}}})
	}
	if _, err := s.Node.Finish(context.Background(), f); err != nil {
		s.t.Error(err)
	}
}

type client struct {
	net.Conn
	r      *bufio.Reader
	server *testServer
}

func (s *testServer) connect() *client {
	s.t.Helper()
	c := &client{Conn: s.Dial(s.Service.POP3(), false), server: s}
	c.r = bufio.NewReader(c.Conn)
	c.expect("+OK")
	return c
}

// login returns a client that is logged in as jansen.
func (s *testServer) login() *client {
	s.t.Helper()
	c := s.connect()
	c.cmd("USER jansen", "+OK")
	c.cmd("PASS "+mailboxtest.Password, "+OK")
	return c
}

func (c *client) startTLS() {
	c.Conn = tls.Client(c.Conn, c.server.TLS)
	c.r = bufio.NewReader(c.Conn)
}

func (c *client) expect(want string) string {
	c.server.t.Helper()
	line, err := c.r.ReadString('\n')
	if err != nil || !strings.HasPrefix(line, want) || !strings.HasSuffix(line, "\r\n") {
		c.server.t.Fatalf("received %q, %v; want %q", line, err, want)
	}
	return strings.TrimSuffix(line, "\r\n")
}

func (c *client) cmd(line, want string) string {
	c.server.t.Helper()
	io.WriteString(c, line+"\r\n")
	return c.expect(want)
}

// cmdMultiline sends a command and returns its multiline response with the dot-stuffing removed.
func (c *client) cmdMultiline(command string) string {
	c.server.t.Helper()
	c.cmd(command, "+OK")
	var all strings.Builder
	for line := c.expect(""); line != "."; line = c.expect("") {
		all.WriteString(strings.TrimPrefix(line, ".") + "\r\n")
	}
	return all.String()
}

// expectClosed checks that the server closes the connection without sending more data.
func (c *client) expectClosed() {
	c.server.t.Helper()
	if rest, _ := io.ReadAll(c.r); len(rest) > 0 {
		c.server.t.Errorf("received %q before the connection closed", rest)
	}
}
