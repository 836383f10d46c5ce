package api

import (
	"context"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// fakeDNSWatch is a DNS monitor whose checks return the stored findings.
type fakeDNSWatch struct{ fx *fixture }

func (fakeDNSWatch) DisabledReason() string                 { return "" }
func (fakeDNSWatch) ResolverProblem(context.Context) string { return "" }
func (fakeDNSWatch) NoticeSettings() findings.Settings      { return findings.Settings{} }
func (dw fakeDNSWatch) Findings() findings.Reader           { return findings.Reader{R: dw.fx.store} }

func (dw fakeDNSWatch) CheckDomain(_ context.Context, _ *directory.Account, d *directory.Domain) (findings.Findings, error) {
	status, err := dw.Findings().Status(findings.Key{Login: d.Login, Domain: d.Name})
	return status.Faults, err
}

func (fakeDNSWatch) CheckDMARC(context.Context, mail.Domain) (dnsrecords.DMARC, error) {
	return dnsrecords.DMARC{}, mail.Fail(mail.Unavailable, "no resolvers")
}

func (dw fakeDNSWatch) Decide(_ context.Context, c findings.Decide) error {
	return dw.fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (dw fakeDNSWatch) RemoveDomain(ctx context.Context, c directory.RemoveDomain) error {
	return dw.fx.RemoveDomain(ctx, c)
}

// addDNSFinding enables fakeDNSWatch and records a confirmed finding for a domain.
func (fx *fixture) addDNSFinding(login mail.Login, domain mail.Domain, v findings.Verdict) {
	fx.setDeps(func(d *Deps) { d.DNSWatch = fakeDNSWatch{fx} })
	found := findings.Findings{{Kind: findings.MX, Name: string(domain), Verdict: v, Found: []string{"10 old." + string(domain)}}}
	if v == findings.HostBypass {
		found[0].Kind = findings.Host
	}
	row := findings.DomainStatus{Login: login, Domain: domain}.AfterCheck(found, 1, findings.Settings{}).AfterCheck(found, 2, findings.Settings{})
	fx.must(nil, fx.apply(func(txn *spool.Txn) error { return findings.Update{Status: row}.Apply(txn.Tx, txn.Now, true) }))
}

func TestAFilterBypassIsExplainedAndItsNoticeCountedUntilSent(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.addDNSFinding("jansen", "jansen.example", findings.HostBypass)
	if _, text := fx.rawAdmin("GET", wire.Prefix+"/accounts/jansen/explain?probe=false&locale=en", ""); !strings.Contains(text, "bsmtpd dns check jansen.example") || !strings.Contains(text, "bypass our filter") {
		t.Error(text)
	}
	noError(t, fx.admin.DecideDNS(fx.ctx(), wire.DNSAction{Action: "send"}))
	if s, err := fx.admin.DNSStatus(fx.ctx()); err != nil || s.Waiting != 0 || s.Leaving != 1 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestTheListOfWatchedDomainsGoesByAccountStateAndLastRow(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jan")
	fx.addAccount("jansen")
	fx.addDNSFinding("jan", "z.example", findings.MXElsewhere)
	fx.addDNSFinding("jansen", "a.example", findings.Inconsistent)
	fx.addDNSFinding("jansen", "b.example", findings.NXDomain)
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
		for d, err := range fx.admin.DNSDomains(fx.ctx(), c.login, c.state, client.Page{After: c.after}) {
			fx.must(nil, err)
			got = append(got, d.Domain)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// The domain check on the customer's start page must agree with the DNS notifications.
func TestABackupMXIsFineWhereDomainsAreWatched(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.setDeps(func(d *Deps) { d.DNSWatch = fakeDNSWatch{fx} })
	for want, set := range map[wire.Verdict]func(*fixture){
		wire.OK:  setMX("mx1.provider.example", "backup.other.example"),
		wire.Bad: setMX("backup.other.example", "mx1.provider.example"),
	} {
		set(fx)
		if got, err := fx.admin.CheckDomain(fx.ctx(), "jansen.example"); err != nil || got.Checks[0].Verdict != want {
			t.Errorf("%+v, %v; not %s", got, err, want)
		}
	}
}
