package move

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// backUp returns a function that replaces a server with one restored from its present state.
func backUp(t *testing.T, s *harness.Server) (restore func()) {
	file := filepath.Join(t.TempDir(), "backup")
	s.CLI("cluster", "backup", file)
	return func() {
		s.Kill()
		if err := os.RemoveAll(s.Data); err != nil {
			t.Fatal(err)
		}
		s.CLI("cluster", "restore", file, "--config", s.Config)
		s.Start()
	}
}

var advisedCommand = regexp.MustCompile(`"bsmtpd (account move [^"]*)"`)

// follow waits until the source's status advises a command with a flag, runs it, and returns its output.
func (fx *fixture) follow(flag string) string {
	fx.t.Helper()
	var args []string
	harness.Until(fx.t, "the status advises "+flag, func() bool {
		status, _ := fx.source.API.Status(fx.t.Context())
		for _, m := range advisedCommand.FindAllStringSubmatch(strings.Join(status.Warnings, "\n"), -1) {
			if args = strings.Fields(strings.Replace(m[1], "FILE", tokenFile(fx.destination), 1)); slices.Contains(args, flag) {
				return true
			}
		}
		return false
	})
	return fx.source.CLI(args...)
}

// expectMailbox waits until the source has forwarded its mail, and checks the numbers of the messages at a server.
func (fx *fixture) expectMailbox(s *harness.Server, want ...int) {
	fx.t.Helper()
	var got []string
	harness.Until(fx.t, "the mail is at "+s.Name(), func() bool {
		if s != fx.source && !strings.Contains(fx.source.CLI("account", "show", login), " 0 waiting") {
			return false
		}
		got = fetchAll(fx.t, s)
		return len(got) >= len(want)
	})
	for _, n := range want {
		if len(got) != len(want) || !slices.ContainsFunc(got, func(m string) bool { return strings.HasSuffix(m, string(message(n))) }) {
			fx.t.Fatalf("%s has %d messages, want %v", s.Name(), len(got), want)
		}
	}
	if status, err := fx.source.API.Status(fx.t.Context()); err != nil || strings.Contains(strings.Join(status.Warnings, " "), login) {
		fx.t.Errorf("the source warns: %q (%v)", status.Warnings, err)
	}
}

func TestSourceRecoversFromADestinationThatForgetsTheMove(t *testing.T) {
	fx := newFixture(t)
	mustSend(t, fx.source, string(message(0)))
	resume := fx.moveUntil(point{"missing", false})
	restoreStaging := backUp(t, fx.destination)
	resume(false)
	expectOutcome(t, fx.source, wire.MoveForwarding)
	expectFailure(t, fx.source.Try("account", "move", login, "--cancel", "--force"), "too late")

	restoreStaging()
	mustSend(t, fx.source, string(message(1)))
	fx.source.CLI("account", "move", login, "--end-forwarding")
	expectFailure(t, fx.source.Try(fx.moveArgs()...), "--cancel --force")
	expectText(t, fx.follow("--force"), "is served here again")
	fx.expectMailbox(fx.source, 0, 1)

	// This time the destination returns to just before it opened the account, which needs no operator.
	resume = fx.moveUntil(point{"open", false})
	restoreSealed := backUp(t, fx.destination)
	resume(false)
	expectOutcome(t, fx.source, wire.MoveForwarding)
	restoreSealed()
	mustSend(t, fx.source, string(message(2)))
	fx.expectMailbox(fx.destination, 0, 1, 2)

	fx.destination.CLI("account", "move", login, "--end-forwarding", "--force")
	mustSend(t, fx.source, string(message(3)))
	fx.follow("--to")
	fx.expectMailbox(fx.destination, 0, 1, 2, 3)
}

func TestSourceFromBeforeTheMoveSendsOnlyWhatTheDestinationLacks(t *testing.T) {
	fx := newFixture(t)
	mustSend(t, fx.source, string(message(0)))
	restore := backUp(t, fx.source)
	mustSend(t, fx.source, string(message(1)))
	fx.source.CLI(fx.moveArgs()...)
	restore()
	mustSend(t, fx.source, string(message(2)))
	expectText(t, fx.source.CLI(fx.moveArgs()...), "already serves this customer", "phase: forwarding")
	fx.expectMailbox(fx.destination, 0, 1, 2)
}

func TestRestoredSourceCannotCancelACopyWithNewerMail(t *testing.T) {
	fx := newFixture(t)
	mustSend(t, fx.source, string(message(0)))
	resume := fx.moveUntil(point{"missing", false})
	restore := backUp(t, fx.source)
	mustSend(t, fx.source, string(message(1)))
	fx.proxy.change(func() { fx.proxy.pause = point{"open", false} })
	resume(false)
	harness.Until(t, "the move reaches the step open", func() bool { return len(fx.proxy.paused) > 0 })
	restore()
	resume = <-fx.proxy.paused
	resume(true)
	harness.Until(t, "the destination refuses the cancel", func() bool {
		return strings.Contains(fx.source.Try("account", "move", login, "--cancel").Output(), "--end-forwarding --force")
	})
	fx.destination.CLI("account", "move", login, "--end-forwarding", "--force")
	fx.source.CLI(fx.moveArgs()...)
	fx.expectMailbox(fx.destination, 0, 1)
}

func TestForwardingIsNotReconnectedToAnotherCustomer(t *testing.T) {
	fx := newFixture(t)
	restore := backUp(t, fx.destination)
	fx.source.CLI(fx.moveArgs()...)
	restore()
	fx.destination.AddAccount(wire.Account{Login: login})
	mustSend(t, fx.source, string(message(0)))
	expectFailure(t, fx.source.Try(fx.moveArgs()...), "another customer", "--cancel --force")
	fx.follow("--force")
	fx.expectMailbox(fx.source, 0)
}

func TestDestinationOpensACompleteAccountWhoseSourceIsGone(t *testing.T) {
	fx := newFixture(t)
	mustSend(t, fx.source, string(message(0)))
	resume := fx.moveUntil(point{"open", false})
	fx.source.Kill()
	resume(true)
	expectFailure(t, fx.destination.Try("account", "move", login, "--end-forwarding"), "at the source")
	expectText(t, fx.destination.CLI("account", "move", login, "--end-forwarding", "--force"), "has moved here")
	if got := fetchAll(t, fx.destination); len(got) != 1 {
		t.Errorf("the destination has %d messages, want 1", len(got))
	}
}
