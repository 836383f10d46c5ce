package interop

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/filter/probe"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// fixedRouteDirectory is a fake account directory that routes all mail to one server.
type fixedRouteDirectory string

func (d fixedRouteDirectory) Account(login mail.Login) (*directory.Account, error) {
	route, err := nexthop.Parse(string(d))
	return &directory.Account{Login: login, Route: route}, err
}

func (d fixedRouteDirectory) DomainFor(name mail.Domain) (*directory.Domain, error) {
	return &directory.Domain{Name: name, Login: "jansen"}, nil
}

func (fixedRouteDirectory) RecordRecipient(mail.Login, mail.Address, probe.Result) {}
func (fixedRouteDirectory) RecordServer(mail.Login, mail.Domain, probe.Result)     {}
func (fixedRouteDirectory) KnownRecipient(mail.Login, mail.Domain) mail.Address    { return "" }

func (fixedRouteDirectory) MayLackUsers(mail.Login, mail.Domain, probe.Result) bool { return false }

// checkCallouts verifies recipients at a server by callout, as the filter does, and checks the outcomes.
func checkCallouts(t *testing.T, route string, want map[string]probe.Outcome) {
	t.Helper()
	verifier := probe.NewVerifier(probe.CalloutConfig{Wait: harness.Timeout, PerMinute: 100}, probe.VerifierDeps{
		Host: host.System(), Directory: fixedRouteDirectory(route), Recorder: fixedRouteDirectory(route), Log: slog.New(slog.DiscardHandler), Metrics: metric.New(),
		Self: &smtpclient.Identity{Hostname: "mx1.provider.example", ListenAddrs: func() []netip.AddrPort { return nil }}})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { verifier.Run(ctx); close(done) }()
	for to, outcome := range want {
		result := verifier.Verify(ctx, "jansen", mail.Address(to))
		if result.Outcome != outcome {
			t.Errorf("%s: %s (%s), want %s", to, result.Outcome, result.Reply, outcome)
		}
		t.Logf("%s: %s, and the sender gets %q", to, result.Reply, result.PublicText)
	}
	cancel()
	<-done
}

// A gateway with a recipient list rejects unlisted users at RCPT.
func TestCalloutToPostfix(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	main := p.dir + "/etc/main.cf"
	text, err := os.ReadFile(main)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, main, strings.Replace(string(text), "virtual_mailbox_domains = static:all", "virtual_mailbox_domains = all.example\nrelay_domains = jansen.example\n"+
		"relay_recipient_maps = inline:{anna@jansen.example=x, postmaster@jansen.example=x}", 1))
	p.start()
	checkCallouts(t, p.route("bdat"), map[string]probe.Outcome{"anna@jansen.example": probe.Exists, "piet@jansen.example": probe.NoSuchUser,
		"klaas@jansen.example": probe.NoSuchUser, "anybody@all.example": probe.CatchAll})
}

func TestCalloutToExim(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	e := newExim(t, "acl_smtp_rcpt = everything", "acl_smtp_rcpt = users", "begin acl\n", "begin acl\nusers:\n  require verify = recipient\n  accept\n",
		"  driver = accept\n", "  driver = accept\n  local_parts = anna : postmaster\n")
	checkCallouts(t, e.route("bdat"), map[string]probe.Outcome{"anna@jansen.example": probe.Exists, "piet@jansen.example": probe.NoSuchUser})
}
