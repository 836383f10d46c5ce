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
	routineApart = time.Minute
	routineLook  = 200 // accounts that are looked at for one
)

// Testable says why an address is not tested, whoever's it is; nil: it is.
func (g *Guard) Testable(a netip.Addr) error {
	c := &g.set.Load().Test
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

// start tests a server, if there is room. every is as in port25.Begin.
func (g *Guard) start(ctx context.Context, login mail.Login, a netip.Addr, every time.Duration) {
	begin := port25.Begin{Login: login, Address: a, Token: fmt.Sprintf("%016x%016x", g.chance.Uint64(), g.chance.Uint64()), Every: every}
	c := g.set.Load().Test
	g.aside(ctx, job{login, a}, func() error { return g.test(ctx, &c, begin) })
}

func (g *Guard) test(ctx context.Context, c *TestConfig, b port25.Begin) error {
	if done, err := g.d.Do(ctx, b); err != nil || !done.Go {
		return err
	}
	d, err := g.d.Rows.Dossier(b.Login)
	if err != nil {
		return err
	}
	var sources *smtpclient.Sources
	if len(c.Source) > 0 {
		sources, _ = smtpclient.ParseSources(c.Source)
	}
	domain, _ := mail.ParseDomain(c.Domain)
	t := relaytest.Test{Host: g.d.Host, Self: g.d.Self, Sources: sources, Server: netip.AddrPortFrom(b.Address, uint16(c.Port)), Domain: domain,
		Token: b.Token, First: d.Suspected(b.Address), Retest: d.Blocking(b.Address) != nil, Pause: c.Pause, GoOn: func() bool { return g.goesOn(b) }}
	report := t.Run(ctx)
	report.Lists, _ = g.d.Lists(ctx, b.Address)
	outcome := "refused"
	if len(report.Taken) > 0 {
		outcome = "taken"
	} else if report.Doubt != "" {
		outcome = "unclear"
	}
	g.tests.WithLabelValues(outcome).Inc()
	g.d.Log.Info("relay test", "account", b.Login, "address", b.Address.String(), "outcome", outcome)
	_, err = g.d.Do(ctx, report)
	return err
}

// goesOn reports whether a test has more to ask. A node that is behind may not have the token yet.
func (g *Guard) goesOn(b port25.Begin) bool {
	d, err := g.d.Rows.Dossier(b.Login)
	if err != nil {
		return false
	}
	if t := d.Trial(b.Address); t != nil && t.Token == b.Token && t.Stage != port25.Running {
		return false
	}
	owns, err := g.d.Rows.Owns(b.Login, b.Address)
	return owns && err == nil && g.Testable(b.Address) == nil
}

// round is the way through all accounts. Another leader begins anew, and passes over those who were tested.
type round struct {
	after mail.Login
	last  time.Time
}

// routine tests the next server that has rested long enough.
func (g *Guard) routine(ctx context.Context) (err error) {
	c := &g.set.Load().Test
	if g.round.last.IsZero() { // not at each start: a node that is restarted again and again tests nobody
		g.round.last = time.Now()
	}
	if c.Domain == "" || c.Every == 0 || time.Since(g.round.last) < routineApart {
		return nil
	}
	g.round.last = time.Now()
	looked := 0
	for acct := range g.d.Directory.Accounts(g.round.after, &err) {
		a, rerr := g.rested(&acct, c.Every)
		if a.IsValid() {
			g.start(ctx, acct.Login, a, c.Every)
			return nil
		}
		g.round.after = acct.Login
		if looked++; looked == routineLook || rerr != nil {
			return rerr
		}
	}
	g.round.after = ""
	return err
}

// rested is a server of an account that is due; invalid: none is.
func (g *Guard) rested(acct *directory.Account, every time.Duration) (netip.Addr, error) {
	d, err := g.d.Rows.Dossier(acct.Login)
	if err != nil || acct.Inactive != "" {
		return netip.Addr{}, news(err)
	}
	if d.Dials {
		if all, err := g.d.Sessions(acct.Login); err != nil || !slices.ContainsFunc(all, directory.Session.Live) {
			return netip.Addr{}, err // its turn comes when it is online
		}
	}
	servers, err := g.servers(acct, d)
	for _, a := range servers {
		if g.Testable(a) != nil || !d.Rested(a, g.d.Now(), every) {
			continue
		}
		if owns, err := g.d.Rows.Owns(acct.Login, a); owns || err != nil {
			return a, err
		}
	}
	return netip.Addr{}, err
}

// servers are the addresses at which an account is known to have a mail server: one sends from there, mail is
// pushed there, or port 25 is open.
func (g *Guard) servers(acct *directory.Account, d *port25.Dossier) (all []netip.Addr, err error) {
	domains, err := g.d.Directory.DomainsOf(acct.Login)
	if err != nil {
		return nil, err
	}
	for i := range domains {
		if a, err := netip.ParseAddr(directory.RouteOf(acct, &domains[i]).Host); err == nil && domains[i].Pushed() {
			all = append(all, a)
		}
	}
	for _, x := range d.Exceptions {
		if x.State == port25.Granted {
			all = append(all, x.Address)
		}
	}
	for s := range g.d.Relay.Servers(acct.Login, &err) {
		all = append(all, s.Address())
	}
	return all, err
}

// Expects says what an address is to the tests: the recipient of one, or their sender.
func (g *Guard) Expects(to mail.Address) (recipient, sender bool) {
	domain := g.set.Load().Test.Domain
	if domain == "" || !strings.EqualFold(string(to.Domain()), domain) {
		return false, false
	}
	_, recipient = relaytest.Recipient(to.Local())
	return recipient, strings.EqualFold(to.Local(), relaytest.SenderName)
}

// Arrived hears of a whole message for such an address. After an error its sender must come again.
func (g *Guard) Arrived(ctx context.Context, to mail.Address) error {
	proof, ok := relaytest.Recipient(to.Local())
	if !ok || !g.d.Ready() {
		return nil
	}
	done, err := g.d.Do(ctx, proof)
	if err == nil {
		g.d.Log.Warn("customer server blocked as an open relay; see: bsmtpd port25 list --waiting", "account", done.Login, "case", done.Case)
	}
	return news(err)
}
