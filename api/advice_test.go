package api

import (
	"context"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/api/nodes"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestAdviceIsForTheCustomersOwnCase(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	if _, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "", false); mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "source_addresses") {
		t.Errorf("without addresses: %v", err)
	}
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1"), netip.MustParseAddr("2001:db8::1")}
	fx.net.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	yes, nl := true, directory.LocaleNL
	text := func(adv wire.SetupGuide) string {
		all := adv.Text
		for _, s := range adv.Sections {
			all += "\n## " + s.Title + "\n" + strings.Join(s.Text, "\n")
			for _, sn := range s.Snippets {
				all += "\n" + sn.For + ":\n" + sn.Text
			}
		}
		if hole := regexp.MustCompile(`\{[a-z]+\}|## \n`).FindString(all); hole != "" {
			t.Errorf("%q is missing in\n%s", hole, all)
		}
		return all
	}
	get := func(locale string) wire.SetupGuide {
		t.Helper()
		adv, err := fx.admin.SetupGuide(fx.ctx(), "jansen", locale, true)
		if err != nil {
			t.Fatal(err)
		}
		return adv
	}
	got := text(get(""))
	for _, want := range []string{"203.0.113.1, 2001:db8::1", "mail.jansen.example = 192.0.2.10", "-RemoteIPRanges \"203.0.113.1\",", "-ExtendedRights ms-Exch-Bypass-Anti-Spam", "hosts = <; 203.0.113.1 ; 2001:db8::1",
		`203.0.113.1:allow,RBLSMTPD=""`, "ip4:203.0.113.1 ip6:2001:db8::1", "Kopano and Zarafa", "Keep your own virus scanner on"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
	if strings.Contains(got, "X-Spam-Flag") {
		t.Error("the advice mentions X-Spam-Flag although the customer has no filter")
	}

	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Filtered: &yes, Locale: (*string)(&nl)}))
	fx.enqueue("account/jansen", "a@else.example", "info@jansen.example", 100, 0)
	banner := "220 mail.jansen.example Microsoft ESMTP MAIL Service ready"
	noError(t, fx.apply(func(txn *spool.Txn) error {
		q := spool.AccountQueue("jansen")
		if _, err := (spool.Claim{Queue: q, Node: "n1", Session: 7, Until: txn.Now + 1e6, Cause: spool.CauseTimer}).Apply(txn); err != nil {
			return err
		}
		_, err := spool.Finish{Queue: q, Session: 7, Outcome: spool.OutcomeDone, Began: txn.Now, Banner: banner, Cause: spool.CauseTimer}.Apply(txn)
		return err
	}))
	dutch := get("")
	if got := text(dutch); !strings.Contains(got, "In Exchange moet u hiervoor het ontvangersfilter inschakelen") || !strings.Contains(got, "X-Bsmtpd-Filter") || dutch.Server != "exchange" || dutch.Sections[0].Snippets[0].For != "exchange" {
		t.Errorf("server %q, first %q\n%s", dutch.Server, dutch.Sections[0].Snippets[0].For, got)
	}
	// The customer's users must still be able to send mail through Postfix.
	if !strings.Contains(text(dutch), "smtpd_recipient_restrictions = permit_mynetworks, permit_sasl_authenticated, ") {
		t.Errorf("internal sending is not allowed:\n%s", text(dutch))
	}
	if adv := get("en"); !strings.HasPrefix(adv.Text, "Mail for jansen.example is delivered to") {
		t.Errorf("in English: %s", adv.Text)
	}
}

// Following the advice in order loses no mail while the old MX records are still cached.
func TestAdviceBlocksNoSenderBeforeTheDomainHasMoved(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	fx.setDeps(func(d *Deps) { d.MaxMessageSize = func() int64 { return 50_000_000 } })
	adv, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "en", false)
	noError(t, err)
	at := func(what string) int {
		t.Helper()
		i := slices.IndexFunc(adv.Sections, func(n wire.SetupSection) bool { return strings.Contains(fmt.Sprint(n), what) })
		if i < 0 {
			t.Fatalf("%q is not in %+v", what, adv)
		}
		return i
	}
	moved := at("jansen.example. 3600 IN MX 10 mx1.provider.example.\n")
	for _, before := range []string{"203.0.113.1/32\tOK", "New-ReceiveConnector", "message_size_limit = 55000000\n", "-MaxReceiveSize 55MB"} {
		if at(before) > moved {
			t.Errorf("%q comes when mail does", before)
		}
	}
	for _, after := range []string{"0.0.0.0/0", "-RestrictDomainsToIPAddresses $true", "dport 25 drop", "deny tcp any any eq smtp"} {
		if at(after) < moved {
			t.Errorf("%q shuts others out while mail still comes from them", after)
		}
	}
}

// staticCluster is a fake cluster with a fixed member list.
type staticCluster struct {
	nodes.Standalone
	members []wire.ClusterMember
}

func (s *staticCluster) State(context.Context) (wire.Cluster, error) {
	return wire.Cluster{Members: s.members}, nil
}

// After a failover another node pushes, from its own address.
func TestAdviceHasTheAddressesOfAllNodesOrNamesWhoseAreMissing(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	one, two := netip.MustParseAddr("203.0.113.1"), netip.MustParseAddr("203.0.113.2")
	all := &staticCluster{members: []wire.ClusterMember{{Node: "n1", Sources: []netip.Addr{one}}, {Node: "n2", Sources: []netip.Addr{two, one}}}}
	fx.setDeps(func(d *Deps) { d.Cluster = all })
	const missing = "our server n3, n4, whose IP addresses are not shown"
	advice := func() (wire.SetupGuide, string) {
		t.Helper()
		adv, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "en", false)
		noError(t, err)
		return adv, fmt.Sprint(adv)
	}
	if adv, text := advice(); !strings.Contains(text, "these IP addresses: 203.0.113.1, 203.0.113.2. ") || !strings.Contains(text, "saddr { 203.0.113.1, 203.0.113.2 }") || len(adv.Missing) > 0 || strings.Contains(text, "incomplete") {
		t.Errorf("all have answered: %s", text)
	}
	all.members = append(all.members, wire.ClusterMember{Node: "n3"}, wire.ClusterMember{Node: "n4"})
	adv, _ := advice()
	if !slices.Equal(adv.Missing, []string{"n3", "n4"}) {
		t.Errorf("missing: %q", adv.Missing)
	}
	for _, s := range adv.Sections { // the warning belongs in every section whose snippet lists the addresses
		if learns := len(s.Snippets) > 0 && strings.Contains(s.Snippets[0].Text, "203.0.113.1"); strings.Contains(strings.Join(s.Text, "\n"), missing) != learns {
			t.Errorf("%q does not say what is missing: %q", s.Title, s.Text)
		}
	}
	all.members[2].Sources = []netip.Addr{}
	_, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "en", false)
	wantKind(t, err, mail.Conflict, "node n3 because it has no fixed source IP")
	if s, err := fx.admin.Sources(fx.ctx()); err != nil || !slices.Equal(s.Addresses, []string{"203.0.113.1", "203.0.113.2"}) || !slices.Equal(s.Missing, []string{"n4", "n3"}) {
		t.Errorf("the list for firewalls: %+v, %v", s, err)
	}
}
