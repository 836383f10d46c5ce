package upgrade

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// runAllCommands performs operator and access server actions on s, so that this node proposes each of the existing
// command types.
func (s *server) runAllCommands(t *testing.T) {
	t.Helper()
	ctx := t.Context()
	name := "of-" + s.Name()
	step := func(action string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s on %s: %v", action, s.Name(), err)
		}
	}
	_, err := s.API.AddAccount(ctx, wire.Account{Login: "pietersen", Route: "127.0.0.1:1"})
	step("add an account", err)
	_, err = s.API.AddDomain(ctx, wire.Domain{Name: "pietersen.example", Login: "pietersen"})
	step("add a domain", err)
	step("hold a queue", s.API.HoldQueue(ctx, "account/pietersen", wire.QueueHold{Reason: name}))
	for range 3 { // large messages need both chunk and enqueue commands
		s.mustAccept("info@pietersen.example", strings.Repeat("All work and no play.\r\n", 20_000))
	}
	_, err = s.API.RetryQueue(ctx, "account/pietersen")
	step("retry a queue", err)
	step("release a queue", s.API.ReleaseQueue(ctx, "account/pietersen"))
	step("suspend", s.API.Suspend(ctx, wire.Suspension{Scope: "account/pietersen", Reason: name}))
	step("resume", s.API.Resume(ctx, "account/pietersen"))
	_, err = s.API.SendLogin(ctx, wire.LoginEvent{Login: "pietersen", Address: "192.0.2.7", Session: name})
	step("log in", err)
	for _, action := range []string{"hold", "release", "retry", "remove"} {
		p, err := s.API.Act(ctx, wire.Action{Action: action, Filter: &wire.Filter{Account: "pietersen"}, Reason: name}, nil)
		step(action, err)
		if p.Done != 3 {
			t.Fatalf("%s on %s: %+v", action, s.Name(), p)
		}
	}
	tok, err := s.API.CreateClusterToken(ctx, wire.ClusterTokenRequest{})
	step("make a token", err)
	step("drop a token", s.API.RevokeClusterToken(ctx, tok.ID))
	step("remove a domain", s.API.RemoveDomain(ctx, "pietersen.example"))
	step("remove an account", s.API.RemoveAccount(ctx, "pietersen"))
}
