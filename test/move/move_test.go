package move

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func writeFile(t *testing.T, data []byte) string {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestAccountMovesAndMovesBack(t *testing.T) {
	fx := newFixture(t)
	before := fx.fillMailbox()
	tr := startTraffic(t, fx.source)
	tr.waitForMore(t)
	expectText(t, fx.source.CLI(fx.moveArgs()...), "phase: forwarding", "MX records of jansen.example", "mx2.provider.example", "RADIUS", "--end-forwarding")
	fx.expectDelivered(tr, fx.destination)
	expectClientState(t, fx.destination, before)

	if m := lastJSON[wire.Move](t, fx.source.CLI(fx.moveArgs("-o", "json")...)); m.Phase != wire.MoveForwarding || m.ClosedMillis <= 0 {
		t.Errorf("the repeated command returned %+v", m)
	}
	expectFailure(t, fx.source.Try("account", "move", login, "--cancel"), "too late")
	expectText(t, fx.destination.CLI("account", "moves"), "jansen in open")
	token, _ := os.ReadFile(tokenFile(fx.destination))
	for _, s := range []*harness.Server{fx.source, fx.destination} {
		audit := s.CLI("account", "audit", login, "-o", "json")
		if expectText(t, audit, "account move"); strings.Contains(audit+s.FullLog(), strings.TrimSpace(string(token))) {
			t.Errorf("the logs of %s contain the token", s.Name())
		}
	}

	fx.destination.CLI("account", "move", login, "--to", "http://"+fx.source.Addr("api.address"), "--to-token-file", tokenFile(fx.source))
	expectClientState(t, fx.source, before)
	fx.destination.CLI("account", "move", login, "--end-forwarding")
	waitForMove(t, fx.destination, "the forwarding has ended", func(m wire.Move) bool { return m.Phase == wire.MoveEnded })
}

func TestStatusReportsMailThatACanceledReturnDefers(t *testing.T) {
	fx := newFixture(t)
	fx.source.CLI(fx.moveArgs()...)
	back := &fixture{t: t, source: fx.destination, destination: fx.source, proxy: newProxy(t, fx.source.Addr("api.address"))}
	resume := back.moveUntil(point{"records", false})
	fx.source.CLI("account", "move", login, "--cancel")
	resume(false)
	warns := func() bool {
		return strings.Contains(strings.Join(strings.Fields(fx.source.Try("status").Output()), " "), "mail for account jansen is deferred")
	}
	harness.Until(t, "the status has a warning", warns)
	fx.source.CLI("account", "move", login, "--end-forwarding")
	harness.Until(t, "the warning is gone", func() bool { return !warns() })
}

func TestRestoredCopyOfTheSourceDoesNotCompleteTheMove(t *testing.T) {
	fx := newFixture(t)
	resume := fx.moveUntil(point{"missing", false})
	backup, restored := filepath.Join(t.TempDir(), "backup"), fx.newServer("mx3")
	fx.source.CLI("cluster", "backup", backup)
	restored.CLI("cluster", "restore", backup, "--config", restored.Config)
	fx.source.Kill() // the destination would otherwise refuse the copy
	resume(true)
	restored.Start()
	expectOutcome(t, restored, wire.MoveCanceled)
	fx.source.Start()
	expectOutcome(t, fx.source, wire.MoveCanceled)
	expectOutcome(t, fx.destination, wire.MoveCanceled)
}

func TestNothingChangesIfTheMoveCannotStart(t *testing.T) {
	fx := newFixture(t)
	try := func(url, tokenFile string, extra ...string) harness.Result {
		return fx.source.Try(append([]string{"account", "move", login, "--to", url, "--to-token-file", tokenFile}, extra...)...)
	}
	token := tokenFile(fx.destination)
	expectFailure(t, fx.source.Try("account", "move", login, "--to", fx.proxy.URL), "--to-token-file")
	expectFailure(t, try(fx.proxy.URL, tokenFile(fx.source)), "token", "scope admin")
	expectFailure(t, try("http://"+fx.source.Addr("api.address"), tokenFile(fx.source)), "this cluster")

	secure := httptest.NewTLSServer(fx.proxy.Config.Handler)
	defer secure.Close()
	expectFailure(t, try(secure.URL, token), "--to-ca")
	ca := writeFile(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))
	expectText(t, try(secure.URL, token, "--to-ca", ca, "--dry-run").Output(), "domains: jansen.example", "nothing was changed")

	fx.destination.CLI("account", "add", "other")
	fx.destination.CLI("domain", "add", "jansen.example", "--account", "other")
	expectFailure(t, try(fx.proxy.URL, token), "nothing was changed", "jansen.example")
	for _, s := range []*harness.Server{fx.source, fx.destination} {
		if moves := s.CLI("account", "moves", "-o", "json"); moves != "" {
			t.Errorf("%s has a move: %s", s.Name(), moves)
		}
	}
}

func TestClosedAccountReopensWhenTheDestinationConfirmsTheCancellation(t *testing.T) {
	fx := newFixture(t)
	tr := startTraffic(t, fx.source)
	tr.waitForMore(t)
	resume := fx.moveUntil(point{"verify", true})
	fx.destination.Kill()
	resume(true)
	fx.source.CLI("account", "move", login, "--cancel", "--detach")
	waitForMove(t, fx.source, "the failure is reported", func(m wire.Move) bool { return m.Problem != "" })
	if err := send(fx.source, queueAddress, -1); replyCode(err) != 451 {
		t.Errorf("a closed account answers %v, want 451", err)
	}
	expectText(t, fx.source.Try("status").Output(), "account jansen is closed")
	if metrics := fx.source.Metrics(); !strings.Contains(metrics, "\nbsmtpd_account_moves_running 1\n") || strings.Contains(metrics, "\nbsmtpd_account_move_closed_seconds 0\n") {
		t.Error("the metrics do not show the closed account")
	}

	fx.destination.Start()
	expectOutcome(t, fx.source, wire.MoveCanceled)
	expectOutcome(t, fx.destination, wire.MoveCanceled)
	tr.waitForMore(t)
	fx.source.CLI(fx.moveArgs()...)
	fx.expectDelivered(tr, fx.destination)
}

func TestForceReopensOnlyIfTheDestinationIsSilent(t *testing.T) {
	fx := newFixture(t)
	tr := startTraffic(t, fx.source)
	tr.waitForMore(t)
	resume := fx.moveUntil(point{"open", false})
	fx.proxy.breakAt(point{"outcome", false}, point{"cancel", false})
	resume(true)
	fx.source.CLI("account", "move", login, "--cancel", "--force")
	tr.waitForMore(t)

	// The destination has heard nothing, so its operator releases the names.
	fx.proxy.breakAt()
	expectFailure(t, fx.source.Try(fx.moveArgs()...), "jansen")
	expectFailure(t, fx.destination.Try("account", "move", login, "--cancel"), "--cancel --force")
	fx.destination.CLI("account", "move", login, "--cancel", "--force")

	resume = fx.moveUntil(point{"open", true})
	expectFailure(t, fx.source.Try("account", "move", login, "--cancel", "--force"), "too late")
	resume(false)
	expectOutcome(t, fx.source, wire.MoveForwarding)
	fx.expectDelivered(tr, fx.destination)
}

func TestMoveStopsIfTheURLLeadsToAnotherCluster(t *testing.T) {
	tier.Long(t)
	fx := newFixture(t)
	tr := startTraffic(t, fx.source)
	tr.waitForMore(t)
	other := fx.newServer("mx3")
	other.Start()
	resume := fx.moveUntil(point{"open", true})
	fx.proxy.change(func() { fx.proxy.target = other.Addr("api.address") })
	resume(true)
	expectFailure(t, fx.source.Try("account", "move", login), "the account is closed", "--to-token-file")
	expectFailure(t, fx.source.Try("account", "move", login, "--to", fx.proxy.URL, "--to-token-file", tokenFile(other)), "another cluster")

	fx.source.CLI("account", "move", login, "--to", "http://"+fx.destination.Addr("api.address"), "--to-token-file", tokenFile(fx.destination))
	fx.expectDelivered(tr, fx.destination)
}

func TestAccountReopensIfTheLastStepsKeepFailing(t *testing.T) {
	tier.Long(t)
	fx := newFixture(t)
	tr := startTraffic(t, fx.source)
	tr.waitForMore(t)
	fx.proxy.breakAt(point{"records", false})
	expectFailure(t, fx.source.Try(fx.moveArgs()...), "the move was canceled")
	expectOutcome(t, fx.destination, wire.MoveCanceled)
	fx.expectDelivered(tr, fx.source)
}

func TestCredentialOfAMoveIsValidOnlyForThatMove(t *testing.T) {
	fx := newFixture(t)
	fx.moveUntil(point{"missing", false})
	var token string
	fx.proxy.change(func() { token = fx.proxy.token })
	connect := func(token string) *client.Client {
		c, err := client.URL(host.System().Net, fx.destination.Addr("api.address"), token)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	step := func(token, step, request string) error {
		reply, err := connect(token).ExchangeMove(t.Context(), step, strings.NewReader(request))
		if err == nil {
			reply.Close()
		}
		return err
	}
	_, statusErr := connect(token).Status(t.Context())
	for what, c := range map[string]struct {
		err  error
		want mail.Kind
	}{
		"another endpoint":      {statusErr, mail.Denied},
		"another login":         {step(token+"x", "outcome", "{}"), mail.Denied},
		"another cluster":       {step(token, "open", `{"cluster":"other"}`), mail.Denied},
		"a new move":            {step(token, "begin", `{"id":"x","account":{"names":{"login":"other"}}}`), mail.Invalid},
		"another account":       {step(token, "reserve", `{"account":{"names":{"login":"other"}}}`), mail.Invalid},
		"an incomplete account": {step(token, "open", "{}"), mail.Conflict},
	} {
		if c.err == nil || mail.KindOf(c.err) != c.want {
			t.Errorf("%s: got %v, want an error of kind %s", what, c.err, c.want)
		}
	}
	if err := step(token, "outcome", "{}"); err != nil {
		t.Error(err)
	}
}
