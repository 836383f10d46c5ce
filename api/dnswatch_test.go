package api

import (
	"context"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// lookout is a watch that sees what its rows say.
type lookout struct{ w *town }

func (lookout) DisabledReason() string                 { return "" }
func (lookout) ResolverProblem(context.Context) string { return "" }
func (lookout) Rules() findings.Settings               { return findings.Settings{} }
func (l lookout) Findings() findings.Reader            { return findings.Reader{R: l.w.store} }

func (l lookout) CheckDomain(_ context.Context, _ *directory.Account, d *directory.Domain) (findings.Findings, error) {
	w, err := l.Findings().Status(findings.Key{Login: d.Login, Domain: d.Name})
	return w.Faults, err
}

func (l lookout) Decide(_ context.Context, c findings.Decide) error {
	return l.w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (l lookout) RemoveDomain(ctx context.Context, c directory.RemoveDomain) error {
	return l.w.RemoveDomain(ctx, c)
}

// watches lets the town have a watch, which has found something of a domain.
func (w *town) watches(login mail.Login, domain mail.Domain, v findings.Verdict) {
	w.setDeps(func(d *Deps) { d.DNS = lookout{w} })
	found := findings.Findings{{Kind: findings.MX, Name: string(domain), Verdict: v, Found: []string{"10 old." + string(domain)}}}
	if v == findings.HostBypass {
		found[0].Kind = findings.Host
	}
	row := findings.DomainStatus{Login: login, Domain: domain}.AfterCheck(found, 1, findings.Settings{}).AfterCheck(found, 2, findings.Settings{})
	w.must(nil, w.apply(func(m *spool.Txn) error { return findings.Update{Status: row}.Apply(m.Tx, m.Now, true) }))
}

func TestAHostPastTheFilterIsExplainedAndItsLetterCountedUntilItLeaves(t *testing.T) {
	w := well(t)
	w.watches("jansen", "jansen.example", findings.HostBypass)
	if _, text := w.rawAdmin("GET", wire.Prefix+"/accounts/jansen/explain?probe=false&locale=en", ""); !strings.Contains(text, "bsmtpd dns check jansen.example") || !strings.Contains(text, "bypass our filter") {
		t.Error(text)
	}
	run(t, w.admin.DecideDNS(w.ctx(), wire.DNSDeed{Action: "send"}))
	if s, err := w.admin.DNSStatus(w.ctx()); err != nil || s.Waiting != 0 || s.Leaving != 1 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestTheListOfWatchedDomainsGoesByAccountStateAndLastRow(t *testing.T) {
	w := newTown(t)
	w.account("jan")
	w.account("jansen")
	w.watches("jan", "z.example", findings.MXElsewhere)
	w.watches("jansen", "a.example", findings.Inconsistent)
	w.watches("jansen", "b.example", findings.NXDomain)
	for _, c := range []struct {
		login        mail.Login
		state, after string
		want         []mail.Domain
	}{
		{want: []mail.Domain{"z.example", "a.example", "b.example"}},
		{login: "jan", want: []mail.Domain{"z.example"}},
		{state: "wrong", want: []mail.Domain{"z.example", "b.example"}},
		{after: "jansen/a.example", want: []mail.Domain{"b.example"}},
		{login: "jansen", after: "a/a.example", want: []mail.Domain{"a.example", "b.example"}},
		{login: "jan", after: "jansen/a.example"},
	} {
		var got []mail.Domain
		for d, err := range w.admin.DNSDomains(w.ctx(), c.login, c.state, client.Page{After: c.after}) {
			w.must(nil, err)
			got = append(got, d.Domain)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// What the customer reads on his first page must not be at odds with his letters.
func TestAReserveBehindOurMXIsFineWhereDomainsAreWatched(t *testing.T) {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	w.setDeps(func(d *Deps) { d.DNS = lookout{w} })
	for want, set := range map[wire.Verdict]func(*town){
		wire.OK:  mxIs("mx1.provider.example", "backup.other.example"),
		wire.Bad: mxIs("backup.other.example", "mx1.provider.example"),
	} {
		set(w)
		if got, err := w.admin.CheckDomain(w.ctx(), "jansen.example"); err != nil || got.Checks[0].Verdict != want {
			t.Errorf("%+v, %v; not %s", got, err, want)
		}
	}
}
