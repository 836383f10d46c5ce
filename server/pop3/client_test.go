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
	"bsmtpd/simtest"
	"bsmtpd/spool"
	"bsmtpd/test/mailboxtest"
)

const (
	queue = spool.QueueName("account/jansen")
	box   = spool.QueueName("mailbox/jansen")
)

// office is a node that speaks POP3, in a made-up network in which time takes none.
type office struct {
	*mailboxtest.Office
	t    *testing.T
	stop func()
}

func story(t *testing.T, with mailboxtest.Options, tell func(o *office)) {
	synctest.Test(t, func(t *testing.T) {
		with.Net = simtest.NewNet().Machine(netip.MustParseAddr("127.0.0.1"))
		o := &office{Office: mailboxtest.New(t, with), t: t}
		o.stop = o.Serve(o.Desk.POP3(), pop3.Protocol{})
		tell(o)
	})
}

func letter(subject string) string { return "Subject: " + subject + "\r\n\r\ntext\r\n" }

// holds are the recipients of each message in a queue.
func (o *office) holds(q spool.QueueName) string {
	var all []string
	var err error
	for m := range o.Node.Spool().Messages(q, 0, &err) {
		all = append(all, fmt.Sprint(m.VisibleRecipients()))
	}
	if err != nil {
		o.t.Fatal(err)
	}
	return strings.Join(all, "")
}

func (o *office) wantHolds(q spool.QueueName, want string) {
	o.t.Helper()
	if got := o.holds(q); got != want {
		o.t.Errorf("%s holds %q, want %q", q, got, want)
	}
}

// push is the beginning of one.
func (o *office) push() spool.ClaimResult {
	o.t.Helper()
	res, err := o.Node.Claim(context.Background(), spool.Claim{Queue: queue, Node: "node1", TTL: 10 * time.Minute, Cause: spool.CauseNew})
	if err != nil {
		o.t.Fatal(err)
	}
	return res
}

// finish is its end, with what it has handed over to one recipient.
func (o *office) finish(push spool.ClaimResult, to mail.Address, sent ...mail.ID) {
	f := spool.Finish{Queue: queue, Session: push.Session, Outcome: spool.OutcomeDone, Began: o.Node.Now()}
	for _, id := range sent {
		f.Results = append(f.Results, spool.Result{ID: id, To: []spool.RecipientResult{{Address: to, Status: spool.Sent}}})
	}
	if _, err := o.Node.Finish(context.Background(), f); err != nil {
		o.t.Error(err)
	}
}

type client struct {
	net.Conn
	r *bufio.Reader
	o *office
}

func (o *office) call() *client {
	o.t.Helper()
	c := &client{Conn: o.Dial(o.Desk.POP3(), false), o: o}
	c.r = bufio.NewReader(c.Conn)
	c.hear("+OK")
	return c
}

// enter logs jansen in.
func (o *office) enter() *client {
	o.t.Helper()
	c := o.call()
	c.say("USER jansen", "+OK")
	c.say("PASS "+mailboxtest.Password, "+OK")
	return c
}

func (c *client) secure() {
	c.Conn = tls.Client(c.Conn, c.o.TLS)
	c.r = bufio.NewReader(c.Conn)
}

func (c *client) hear(want string) string {
	c.o.t.Helper()
	line, err := c.r.ReadString('\n')
	if err != nil || !strings.HasPrefix(line, want) || !strings.HasSuffix(line, "\r\n") {
		c.o.t.Fatalf("heard %q, %v; want %q", line, err, want)
	}
	return strings.TrimSuffix(line, "\r\n")
}

func (c *client) say(line, want string) string {
	c.o.t.Helper()
	io.WriteString(c, line+"\r\n")
	return c.hear(want)
}

// many is an answer of many lines, as it was before its dots were doubled.
func (c *client) many(command string) string {
	c.o.t.Helper()
	c.say(command, "+OK")
	var all strings.Builder
	for line := c.hear(""); line != "."; line = c.hear("") {
		all.WriteString(strings.TrimPrefix(line, ".") + "\r\n")
	}
	return all.String()
}

// ended waits for the end of the connection, with nothing before it.
func (c *client) ended() {
	c.o.t.Helper()
	if rest, _ := io.ReadAll(c.r); len(rest) > 0 {
		c.o.t.Errorf("heard %q before the end", rest)
	}
}
