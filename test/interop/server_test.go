package interop

import (
	"context"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// server is a harness.Server with the helpers of this package.
type server struct {
	*harness.Server
	t *testing.T
}

// newServer writes a server's configuration, but does not start it.
func newServer(t *testing.T, extra harness.Settings) *server {
	t.Helper()
	settings := harness.Isolated().With(harness.Settings{"node.provider_domains": []string{"provider.example"}}).With(extra)
	return &server{harness.NewServer(t, settings), t}
}

func startServer(t *testing.T, extra harness.Settings) *server {
	t.Helper()
	s := newServer(t, extra)
	s.Start()
	return s
}

// expectStartFailure checks that the server fails to start with exit code 1, and returns its output.
func (s *server) expectStartFailure(args ...string) string {
	s.t.Helper()
	if s.TryStart(args...) {
		s.t.Fatal("the server started")
	}
	if code := s.Wait(); code != 1 {
		s.t.Errorf("exit code %d, want 1", code)
	}
	return s.Log().String()
}

// addCustomer adds an account with the domain LOGIN.example, whose mail is pushed to route. The flags are passed to
// "account add".
func (s *server) addCustomer(login, route string, flags ...string) {
	s.t.Helper()
	s.CLI(append([]string{"account", "add", login, "--route", route}, flags...)...)
	s.CLI("domain", "add", login+".example", "--account", login)
}

// queuedMessages returns the messages in an account's queue.
func (s *server) queuedMessages(login string) []wire.QueueRow {
	s.t.Helper()
	var out []wire.QueueRow
	for r, err := range s.API.Messages(context.Background(), wire.Filter{Queue: "account/" + login}, client.Page{}) {
		if err != nil {
			s.t.Fatal(err)
		}
		out = append(out, r)
	}
	return out
}

// body returns a queued message, including its header.
func (s *server) body(id string) string {
	s.t.Helper()
	var b strings.Builder
	if err := s.API.Body(context.Background(), &b, id, false); err != nil {
		s.t.Fatal(err)
	}
	return b.String()
}

// checkHealthy checks that the server still accepts and pushes mail.
func (s *server) checkHealthy() {
	s.t.Helper()
	if !s.Alive() {
		s.t.Fatalf("the server has ended:\n%s", s.Log().Tail(60))
	}
	s.t.Run("and it still works", func(t *testing.T) {
		prev := s.t
		s.t, s.T = t, t
		defer func() { s.t, s.T = prev, prev }()
		dest := newSink(t)
		s.addCustomer("witness", dest.addr)
		expectQueued(t, connect(t, s.SMTP()).hello().sendData(newMessage("still here", "info@witness.example")))
		if got := dest.next(); !strings.Contains(string(got.Body), "Subject: still here\r\n") {
			t.Errorf("got %q", got.Body)
		}
	})
}

// send sends one message on a new connection and returns the last reply.
func (s *server) send(m message) string {
	s.t.Helper()
	c := connect(s.t, s.SMTP()).hello()
	defer c.conn.Close()
	return c.sendData(m)
}

// radclient sends an accounting request up to attempts times, two seconds apart, and reports whether it got a
// response.
func (s *server) radclient(attempts int, secret, request string) bool {
	s.t.Helper()
	return harness.Radclient(s.t, attempts, s.RADIUS(), secret, request)
}

// sendRADIUSStart reports a login by RADIUS, as an access server would.
func (s *server) sendRADIUSStart(login, session string) {
	s.t.Helper()
	if !s.radclient(30, "testing123", "Acct-Status-Type=Start,NAS-Identifier=nas1,Framed-IP-Address=127.0.0.1,User-Name="+login+",Acct-Session-Id="+session) {
		s.t.Fatal("RADIUS was not answered")
	}
}
