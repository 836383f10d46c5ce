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

// newServer writes the configuration; the server is not started.
func newServer(t *testing.T, more harness.Settings) *server {
	t.Helper()
	all := harness.Isolated().With(harness.Settings{"node.provider_domains": []string{"provider.example"}}).With(more)
	return &server{harness.NewServer(t, all), t}
}

// serve starts a server.
func serve(t *testing.T, more harness.Settings) *server {
	t.Helper()
	s := newServer(t, more)
	s.Start()
	return s
}

// refuses starts a server that must not start, and gives what it says.
func (s *server) refuses(args ...string) string {
	s.t.Helper()
	if s.TryStart(args...) {
		s.t.Fatal("the server started")
	}
	if code := s.Wait(); code != 1 {
		s.t.Errorf("exit code %d, want 1", code)
	}
	return s.Log().String()
}

// customer adds an account with the domain LOGIN.example, pushed to route. More
// are further flags of "account add".
func (s *server) customer(login, route string, more ...string) {
	s.t.Helper()
	s.CLI(append([]string{"account", "add", login, "--route", route}, more...)...)
	s.CLI("domain", "add", login+".example", "--account", login)
}

// rows are the messages of an account's queue.
func (s *server) rows(login string) []wire.QueueRow {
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

// body is a queued message with its header.
func (s *server) body(id string) string {
	s.t.Helper()
	var b strings.Builder
	if err := s.API.Body(context.Background(), &b, id, false); err != nil {
		s.t.Fatal(err)
	}
	return b.String()
}

// works checks that the server still takes mail and pushes it, whatever happened
// before.
func (s *server) works() {
	s.t.Helper()
	if !s.Alive() {
		s.t.Fatalf("the server has ended:\n%s", s.Log().Tail(60))
	}
	s.t.Run("and it still works", func(t *testing.T) {
		was := s.t
		s.t, s.T = t, t
		defer func() { s.t, s.T = was, was }()
		k := newSink(t)
		s.customer("witness", k.addr)
		taken(t, call(t, s.SMTP()).hello().data(text("still here", "info@witness.example")))
		if got := k.next(); !strings.Contains(string(got.Body), "Subject: still here\r\n") {
			t.Errorf("got %q", got.Body)
		}
	})
}

// send hands over one letter on a connection of its own and gives the reply.
func (s *server) send(l letter) string {
	s.t.Helper()
	c := call(s.t, s.SMTP()).hello()
	defer c.conn.Close()
	return c.data(l)
}

// radclient sends one accounting request, every 2 seconds so often, and reports whether it
// was answered.
func (s *server) radclient(often int, secret, request string) bool {
	s.t.Helper()
	return harness.Radclient(s.t, often, s.RADIUS(), secret, request)
}

// online tells a login by RADIUS as an access server does.
func (s *server) online(login, session string) {
	s.t.Helper()
	if !s.radclient(30, "testing123", "Acct-Status-Type=Start,NAS-Identifier=nas1,Framed-IP-Address=127.0.0.1,User-Name="+login+",Acct-Session-Id="+session) {
		s.t.Fatal("RADIUS was not answered")
	}
}
