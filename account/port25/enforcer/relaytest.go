package enforcer

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/port25/relaytest"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Limits of routine tests.
const (
	routineTestSpacing = time.Minute
	routineScanLimit   = 200 // accounts examined per search for a due server
)

// CheckTestable returns an error if the configuration does not allow testing an address. It does not check
// ownership.
func (e *Enforcer) CheckTestable(a netip.Addr) error {
	c := &e.cfg.Load().Test
	if c.Domain == "" {
		return mail.Fail(mail.Conflict, "open relay tests are disabled until the provider sets port25.test.domain")
	}
	networks, _ := smtpclient.ParseOwnNetworks(c.Networks) // validated by Config.Check
	if !slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(a) }) {
		return mail.Failf(mail.Conflict, "cannot test %s: it is outside the provider's networks (port25.test.networks)", a)
	}
	sources, _ := smtpclient.ParseSources(c.Source)
	if len(c.Source) > 0 && !slices.ContainsFunc(sources.All(), func(from netip.Addr) bool { return from.Is4() == a.Is4() }) {
		return mail.Failf(mail.Conflict, "cannot test %s until the provider adds a source IP of the same address family to port25.test.source", a)
	}
	return nil
}

// startTest starts a relay test if a job slot is free. interval is used as port25.StartTest.RoutineInterval.
func (e *Enforcer) startTest(ctx context.Context, login mail.Login, a netip.Addr, interval time.Duration) {
	cmd := port25.StartTest{Login: login, Address: a, Token: e.newToken(), RoutineInterval: interval}
	c := e.cfg.Load().Test
	e.startJob(ctx, jobKey{login, a}, func() error { return e.runTest(ctx, &c, cmd) })
}

func (e *Enforcer) runTest(ctx context.Context, c *TestConfig, cmd port25.StartTest) error {
	if result, err := e.deps.Propose(ctx, cmd); err != nil || !result.Proceed {
		return err
	}
	rec, err := e.deps.Reader.Record(cmd.Login)
	if err != nil {
		return err
	}
	var sources *smtpclient.Sources
	if len(c.Source) > 0 {
		sources, _ = smtpclient.ParseSources(c.Source)
	}
	domain, _ := mail.ParseDomain(c.Domain)
	t := relaytest.Test{Host: e.deps.Host, Self: e.deps.Self, Sources: sources, Server: netip.AddrPortFrom(cmd.Address, uint16(c.Port)), Domain: domain,
		Token: cmd.Token, LastRelayedForm: rec.LastRelayedForm(cmd.Address), Retest: rec.BlockingCase(cmd.Address) != nil, Pause: c.Pause, ShouldContinue: func() bool { return e.shouldContinue(cmd) }}
	report := t.Run(ctx)
	report.Blocklists, _ = e.deps.Blocklists(ctx, cmd.Address)
	outcome := "refused"
	if len(report.AcceptedForms) > 0 {
		outcome = "taken"
	} else if report.Inconclusive != "" {
		outcome = "unclear"
	}
	e.tests.WithLabelValues(outcome).Inc()
	e.deps.Log.Info("relay test", "account", cmd.Login, "address", cmd.Address.String(), "outcome", outcome)
	_, err = e.deps.Propose(ctx, report)
	return err
}

// shouldContinue reports whether a running test should try further address forms. It ignores a stored test with a
// different token, because a lagging node may not have applied StartTest yet.
func (e *Enforcer) shouldContinue(cmd port25.StartTest) bool {
	rec, err := e.deps.Reader.Record(cmd.Login)
	if err != nil {
		return false
	}
	if t := rec.LatestTest(cmd.Address); t != nil && t.Token == cmd.Token && t.Stage != port25.StageRunning {
		return false
	}
	owns, err := e.deps.Reader.Owns(cmd.Login, cmd.Address)
	return owns && err == nil && e.CheckTestable(cmd.Address) == nil
}

// routineCursor is the position of routine testing in the list of accounts. A new leader starts from the beginning
// and skips recently tested servers.
type routineCursor struct {
	after   mail.Login
	lastRun time.Time
}

// startRoutineTest starts a test of the next server that is due, at most once per routineTestSpacing.
func (e *Enforcer) startRoutineTest(ctx context.Context) (err error) {
	c := &e.cfg.Load().Test
	if e.routine.lastRun.IsZero() { // wait first, so that a node in a restart loop runs no tests
		e.routine.lastRun = time.Now()
	}
	if c.Domain == "" || c.Interval == 0 || time.Since(e.routine.lastRun) < routineTestSpacing {
		return nil
	}
	e.routine.lastRun = time.Now()
	scanned := 0
	for acct := range e.deps.Directory.Accounts(e.routine.after, &err) {
		a, rerr := e.nextDueServer(&acct, c.Interval)
		if a.IsValid() {
			e.startTest(ctx, acct.Login, a, c.Interval)
			return nil
		}
		e.routine.after = acct.Login
		if scanned++; scanned == routineScanLimit || rerr != nil {
			return rerr
		}
	}
	e.routine.after = ""
	return err
}

// nextDueServer returns one of the account's servers that is due for a routine test, or the zero Addr if there is
// none.
func (e *Enforcer) nextDueServer(acct *directory.Account, interval time.Duration) (netip.Addr, error) {
	rec, err := e.deps.Reader.Record(acct.Login)
	if err != nil || acct.Inactive != "" {
		return netip.Addr{}, ignoreNotFound(err)
	}
	if rec.Dialup {
		if sessions, err := e.deps.Sessions(acct.Login); err != nil || !slices.ContainsFunc(sessions, directory.Session.IsOnline) {
			return netip.Addr{}, err // a dial-up line is tested only while it is online
		}
	}
	servers, err := e.serverAddrs(acct, rec)
	for _, a := range servers {
		if e.CheckTestable(a) != nil || !rec.IsRoutineTestDue(a, e.deps.Now(), interval) {
			continue
		}
		if owns, err := e.deps.Reader.Owns(acct.Login, a); owns || err != nil {
			return a, err
		}
	}
	return netip.Addr{}, err
}

// serverAddrs returns the addresses of an account's known mail servers: its push destinations, port 25 exceptions
// and registered sending servers.
func (e *Enforcer) serverAddrs(acct *directory.Account, rec *port25.Record) (addrs []netip.Addr, err error) {
	domains, err := e.deps.Directory.DomainsOf(acct.Login)
	if err != nil {
		return nil, err
	}
	for i := range domains {
		route := directory.RouteOf(acct, &domains[i])
		if a, err := netip.ParseAddr(route.Host); err == nil && domains[i].IsPushed() && !route.Session {
			addrs = append(addrs, a)
		}
	}
	for _, x := range rec.Exceptions {
		if x.State == port25.Granted {
			addrs = append(addrs, x.Address)
		}
	}
	for s := range e.deps.Relay.Servers(acct.Login, &err) {
		addrs = append(addrs, s.Address())
	}
	return addrs, err
}

// MatchTestAddress reports whether an address is the recipient or the sender of relay test messages.
func (e *Enforcer) MatchTestAddress(to mail.Address) (recipient, sender bool) {
	domain := e.cfg.Load().Test.Domain
	if domain == "" || !strings.EqualFold(string(to.Domain()), domain) {
		return false, false
	}
	_, recipient = relaytest.ParseRecipient(to.Local())
	return recipient, strings.EqualFold(to.Local(), relaytest.SenderLocalPart)
}

// HandleTestMessage records that a complete message for a test recipient has arrived. After an error the caller
// must defer the message, so that it is retried.
func (e *Enforcer) HandleTestMessage(ctx context.Context, to mail.Address) error {
	cmd, ok := relaytest.ParseRecipient(to.Local())
	if !ok {
		return nil
	}
	result, err := e.deps.Propose(ctx, cmd)
	if err == nil {
		e.deps.Log.Warn("customer server blocked as an open relay; see: bsmtpd port25 list --waiting", "account", result.Login, "case", result.Case)
	}
	return ignoreNotFound(err)
}
