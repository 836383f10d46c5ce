package api

import (
	"context"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/directory"
	dnsrows "bsmtpd/dnswatch/rows"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// lookout is a watch that sees what its rows say.
type lookout struct{ w *town }

func (lookout) Off() string                    { return "" }
func (lookout) Trouble(context.Context) string { return "" }
func (lookout) Rules() dnsrows.Rules           { return dnsrows.Rules{} }
func (l lookout) Rows() dnsrows.Reader         { return dnsrows.Reader{R: l.w.store} }

func (l lookout) Look(_ context.Context, _ *directory.Account, d *directory.Domain) (dnsrows.Findings, error) {
	w, err := l.Rows().Watch(dnsrows.Key{Login: d.Login, Domain: d.Name})
	return w.Wrong, err
}

func (l lookout) Decide(_ context.Context, c dnsrows.Decide) error {
	return l.w.apply(func(m *spool.Moves) error { return c.Apply(m.Tx, m.Now) })
}

func (l lookout) RemoveDomain(ctx context.Context, c directory.RemoveDomain) error {
	return l.w.RemoveDomain(ctx, c)
}

// watches lets the town have a watch, which has found something of a domain.
func (w *town) watches(login mail.Login, domain mail.Domain, v dnsrows.Verdict) {
	w.server.deps.DNS = lookout{w}
	found := dnsrows.Findings{{Topic: dnsrows.MX, Name: string(domain), Verdict: v, Found: []string{"10 old." + string(domain)}}}
	if v == dnsrows.Bypass {
		found[0].Topic = dnsrows.Host
	}
	row := dnsrows.Watch{Login: login, Domain: domain}.After(found, 1, dnsrows.Rules{}).After(found, 2, dnsrows.Rules{})
	w.must(nil, w.apply(func(m *spool.Moves) error { return dnsrows.Note{Watch: row}.Apply(m.Tx, m.Now, true) }))
}

func TestAHostPastTheFilterIsExplainedAndItsLetterCountedUntilItLeaves(t *testing.T) {
	w := well(t)
	w.watches("jansen", "jansen.example", dnsrows.Bypass)
	if _, text := w.rawAdmin("GET", wire.Prefix+"/accounts/jansen/explain?probe=false&locale=en", ""); !strings.Contains(text, "bsmtpd dns check jansen.example") || !strings.Contains(text, "past our filter") {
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
	w.watches("jan", "z.example", dnsrows.Elsewhere)
	w.watches("jansen", "a.example", dnsrows.Disputed)
	w.watches("jansen", "b.example", dnsrows.Gone)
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
	w.server.deps.DNS = lookout{w}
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
