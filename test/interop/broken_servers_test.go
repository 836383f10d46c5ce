package interop

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// shortTimeouts makes delivery to a hanging server time out quickly. On a busy machine, delivery to a healthy
// server may time out too.
var shortTimeouts = harness.Settings{
	"delivery.greeting_timeout": "1s", "delivery.command_timeout": "1s", "delivery.data_timeout": "1s",
	"delivery.stop_timeout": "1s",
}

// scriptedServer returns a connection handler for a customer's server. The first step is the greeting, and each
// later step is the reply to the client's next line. These steps are special:
//   - "hang" stops replying.
//   - "close" closes the connection.
//   - "data" replies 354 and reads a message, to which the next step is the reply.
//   - "-" sends no reply.
//
// The server neither offers nor understands BDAT.
func scriptedServer(steps ...string) func(net.Conn) {
	return func(c net.Conn) {
		r := bufio.NewReader(c)
		for i, step := range steps {
			if i > 0 && step != "close" && steps[i-1] != "data" {
				if _, err := r.ReadString('\n'); err != nil {
					return
				}
			}
			switch step {
			case "hang":
				io.Copy(io.Discard, r)
				return
			case "close":
				return
			case "data":
				fmt.Fprint(c, "354 go ahead\r\n")
				if _, err := harness.ReadData(r); err != nil {
					return
				}
			case "-":
			default:
				fmt.Fprint(c, step+"\r\n")
			}
		}
		io.Copy(io.Discard, r)
	}
}

// brokenServer is a faulty customer server and the deferral reason that it should cause.
type brokenServer struct {
	serve      func(net.Conn)
	wantReason string // substring of the queue's or the message's deferral reason
}

// timeoutReason is the deferral reason for a server that hangs.
const timeoutReason = "the server stopped responding"

func brokenServers() map[string]brokenServer {
	hello := []string{"220 customer.example", "250 customer.example"}
	afterHello := func(steps ...string) func(net.Conn) { return scriptedServer(append(hello[:2:2], steps...)...) }
	endless := func(line string) func(net.Conn) {
		return func(c net.Conn) {
			for {
				if _, err := io.WriteString(c, line); err != nil {
					return
				}
			}
		}
	}
	return map[string]brokenServer{
		"says nothing":          {scriptedServer("hang", "hang"), timeoutReason},
		"closes at once":        {scriptedServer("close"), "the server closed the connection"},
		"random bytes":          {func(c net.Conn) { c.Write(harness.RandomBytes(1, 100_000)) }, ""},
		"a web server":          {scriptedServer("HTTP/1.1 400 Bad Request"), ""},
		"an endless banner":     {endless("220-and another thing\r\n"), ""},
		"an endless line":       {endless("220 no end in sight, "), ""},
		"refuses":               {scriptedServer("554 no mail here"), "554 no mail here"},
		"is busy":               {scriptedServer("421 4.3.2 come back later"), "421 4.3.2 come back later"},
		"speaks out of turn":    {scriptedServer("220 customer.example\r\n250 ok\r\n250 ok\r\n250 ok\r\n354 ok\r\n250 ok"), ""},
		"knows no HELO":         {scriptedServer("220 customer.example", "502 what?", "502 what?"), "502 what?"},
		"hangs at MAIL":         {afterHello("hang"), timeoutReason},
		"hangs at DATA":         {afterHello("250 ok", "250 ok", "hang"), timeoutReason},
		"hangs at the end":      {afterHello("250 ok", "250 ok", "data", "hang"), timeoutReason},
		"leaves at the end":     {afterHello("250 ok", "250 ok", "data", "close"), "the server closed the connection"},
		"defers the sender":     {afterHello("451 4.7.1 greylisted", "hang"), "451 4.7.1 greylisted"},
		"answers with nonsense": {afterHello("250 ok", "99 problems", "hang"), ""},
		"takes data for mail":   {afterHello("354 go ahead", "hang"), ""},
	}
}

// However a customer's server fails, the mail stays queued and the reason is reported. All mail is pushed once the
// server works again.
func TestABrokenServerOfACustomerLosesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	servers := brokenServers()
	s := startServer(t, nil)
	logins := map[string]string{}
	for _, hangs := range []bool{false, true} {
		if hangs {
			s.Reload(shortTimeouts)
		}
		for name, broken := range servers {
			if hangs != (broken.wantReason == timeoutReason) {
				continue
			}
			login := fmt.Sprintf("c%d", len(logins))
			logins[name] = login
			s.addCustomer(login, listen(t, "127.0.0.1:0", broken.serve))
			expectQueued(t, s.send(newMessage(name, "info@"+login+".example")))
		}
		for name, broken := range servers {
			if hangs == (broken.wantReason == timeoutReason) {
				s.checkDeferred(name, logins[name], broken)
			}
		}
	}
	s.Reload(nil)
	dest := newSink(t)
	for _, login := range logins {
		s.CLI("account", "set", login, "--route", dest.addr) // triggers an immediate attempt
	}
	got := map[string]bool{}
	for range servers {
		_, subject, _ := strings.Cut(string(dest.next().Body), "\r\nSubject: ")
		subject, _, _ = strings.Cut(subject, "\r\n")
		got[subject] = true
	}
	for name := range servers {
		if !got[name] {
			t.Errorf("the mail for the server that %s never came", name)
		}
	}
	s.checkHealthy()
}

// checkDeferred waits for the first attempt to a broken server, and checks the reported reason and the retry time.
func (s *server) checkDeferred(name, login string, broken brokenServer) {
	s.t.Helper()
	harness.Until(s.t, "an attempt to the server that "+name+" has ended", func() bool {
		q := s.Queue(login)
		return q.Active == "" && !q.LastAttempt.IsZero()
	})
	q := s.Queue(login)
	reason := q.LastWords
	for _, r := range s.queuedMessages(login) {
		reason += " / " + r.Recipients[0].DelayReason
	}
	if q.Messages != 1 || !strings.Contains(reason, broken.wantReason) || reason == " / " {
		s.t.Errorf("the server that %s: %d messages wait because of %q, want one because of %q", name, q.Messages, reason, broken.wantReason)
	}
	if q.NextAttempt.IsZero() || time.Until(q.NextAttempt) > 21*time.Minute {
		s.t.Errorf("the server that %s: the next attempt is at %s", name, q.NextAttempt)
	}
	s.t.Logf("%-22s %s", name, reason)
}

// A permanent rejection by a customer's server causes a bounce that quotes the server's reply.
func TestRejectionByCustomerServerBounces(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	s.addCustomer("jansen", listen(t, "127.0.0.1:0", scriptedServer("220 customer.example", "250 customer.example",
		"250 ok", "250 ok", "550 5.1.1 nobody of that name", "data", "250 ok",
		"250 reset", "250 ok", "250 ok", "close"))) // the probe
	s.addCustomer("pietersen", "127.0.0.1:1")
	expectQueued(t, s.send(newMessage("to nobody", "anna@jansen.example", "nobody@jansen.example")))
	s.WaitEmpty("jansen")
	s.WaitDeferred("pietersen", 1)
	expectContains(t, s.body(s.queuedMessages("pietersen")[0].QueueID), "Status: 5.1.1", "550 5.1.1 nobody of that name", "Action: failed", "Final-Recipient: rfc822;nobody@jansen.example")
	s.checkHealthy()
}

// A route that points back to this server would cause an endless mail loop.
func TestARouteToTheServerItselfIsNoticed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"node.hostname": "mx.provider.example"})
	_, port, _ := strings.Cut(s.SMTP(), ":")
	// A TCP proxy hides the server's address, but not the hostname in its greeting.
	forwarder := listen(t, "127.0.0.1:0", func(c net.Conn) {
		to, err := net.Dial("tcp", s.SMTP())
		if err != nil {
			return
		}
		defer to.Close()
		go func() {
			io.Copy(to, c)
			to.Close()
		}()
		io.Copy(c, to)
	})
	for login, route := range map[string]string{"straight": s.SMTP(), "byname": "localhost:" + port, "around": forwarder} {
		s.addCustomer(login, route)
		expectQueued(t, s.send(newMessage("round and round", "info@"+login+".example")))
		s.WaitDeferred(login, 1)
		q := s.Queue(login)
		expectContains(t, q.LastWords, "loops back to this server", "change the route")
		if q.Failures != 1 {
			t.Errorf("%s: %d attempts", login, q.Failures)
		}
		if got := strings.Count(s.body(s.queuedMessages(login)[0].QueueID), "Received: "); got != 1 {
			t.Errorf("%s: the message has passed %d servers", login, got)
		}
	}
	s.checkHealthy()
}
