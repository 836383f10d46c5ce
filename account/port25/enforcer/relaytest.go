package enforcer

import (
	"context"
	"fmt"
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

// Bounds of the tests that nobody has asked for.
const (
	routineTestSpacing = time.Minute
	routineScanLimit   = 200 // accounts that are looked at for one
)

// CheckTestable says why an address is not tested, whoever's it is; nil: it is.
func (e *Enforcer) CheckTestable(a netip.Addr) error {
	c := &e.cfg.Load().Test
	if c.Domain == "" {
		return mail.Fail(mail.Conflict, "open relay tests are disabled until the provider sets access.test.domain")
	}
	networks, _ := smtpclient.ParseNetworks(c.Networks) // Check has refused what is none
	if !slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(a) }) {
		return mail.Fail(mail.Conflict, fmt.Sprintf("cannot test %s: it is outside the provider's networks (access.test.networks)", a))
	}
	sources, _ := smtpclient.ParseSources(c.Source)
	if len(c.Source) > 0 && !slices.ContainsFunc(sources.All(), func(from netip.Addr) bool { return from.Is4() == a.Is4() }) {
		return mail.Fail(mail.Conflict, fmt.Sprintf("cannot test %s until the provider adds a source IP of the same address family to access.test.source", a))
	}
	return nil
}

// startTest tests a server, if there is room. every is as in port25.StartTest.
func (e *Enforcer) startTest(ctx context.Context, login mail.Login, a netip.Addr, interval time.Duration) {
	cmd := port25.StartTest{Login: login, Address: a, Token: fmt.Sprintf("%016x%016x", e.rng.Uint64(), e.rng.Uint64()), RoutineInterval: interval}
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

// shouldContinue reports whether a test has more to ask. A node that is behind may not have the token yet.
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

// routineCursor is the way through all accounts. Another leader begins anew, and passes over those who were tested.
type routineCursor struct {
	after   mail.Login
	lastRun time.Time
}

// startRoutineTest tests the next server that has rested long enough.
func (e *Enforcer) startRoutineTest(ctx context.Context) (err error) {
	c := &e.cfg.Load().Test
	if e.routine.lastRun.IsZero() { // not at each start: a node that is restarted again and again tests nobody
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

// nextDueServer is a server of an account that is due; invalid: none is.
func (e *Enforcer) nextDueServer(acct *directory.Account, interval time.Duration) (netip.Addr, error) {
	rec, err := e.deps.Reader.Record(acct.Login)
	if err != nil || acct.Inactive != "" {
		return netip.Addr{}, ignoreNotFound(err)
	}
	if rec.Dialup {
		if sessions, err := e.deps.Sessions(acct.Login); err != nil || !slices.ContainsFunc(sessions, directory.Session.IsOnline) {
			return netip.Addr{}, err // its turn comes when it is online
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

// serverAddrs are the addresses at which an account is known to have a mail server: one sends from there, mail is
// pushed there, or port 25 is open.
func (e *Enforcer) serverAddrs(acct *directory.Account, rec *port25.Record) (addrs []netip.Addr, err error) {
	domains, err := e.deps.Directory.DomainsOf(acct.Login)
	if err != nil {
		return nil, err
	}
	for i := range domains {
		if a, err := netip.ParseAddr(directory.RouteOf(acct, &domains[i]).Host); err == nil && domains[i].IsPushed() {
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

// MatchTestAddress says what an address is to the tests: the recipient of one, or their sender.
func (e *Enforcer) MatchTestAddress(to mail.Address) (recipient, sender bool) {
	domain := e.cfg.Load().Test.Domain
	if domain == "" || !strings.EqualFold(string(to.Domain()), domain) {
		return false, false
	}
	_, recipient = relaytest.ParseRecipient(to.Local())
	return recipient, strings.EqualFold(to.Local(), relaytest.SenderLocalPart)
}

// HandleTestMessage hears of a whole message for such an address. After an error its sender must come again.
func (e *Enforcer) HandleTestMessage(ctx context.Context, to mail.Address) error {
	cmd, ok := relaytest.ParseRecipient(to.Local())
	if !ok || !e.deps.Ready() {
		return nil
	}
	result, err := e.deps.Propose(ctx, cmd)
	if err == nil {
		e.deps.Log.Warn("customer server blocked as an open relay; see: bsmtpd port25 list --waiting", "account", result.Login, "case", result.Case)
	}
	return ignoreNotFound(err)
}
