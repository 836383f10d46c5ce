package node

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Each case removes LOGIN.example from the account LOGIN. In some cases the account still has LOGIN.test.
func TestRecipientsOfADomainRemovalNotice(t *testing.T) {
	n, add := startNode(t, "postmaster@provider.example")
	push, mailboxDomain := &directory.Domain{}, &directory.Domain{Kind: directory.KindMailbox, Addresses: []string{"postmaster"}}
	for login, c := range map[mail.Login]struct {
		contact   mail.Address
		route     string // of the removed domain
		mx        findings.Verdict
		remaining *directory.Domain
		want      string
	}{
		"last":     {mx: findings.OK},
		"inside":   {contact: "it@inside.example", mx: findings.OK},
		"outside":  {contact: "it@office.example", mx: findings.OK, want: "out/office.example it@office.example"},
		"moved":    {contact: "it@moved.example", mx: findings.MXElsewhere, want: "out/moved.example it@moved.example"},
		"stranger": {mx: findings.MXElsewhere},
		"pushed":   {contact: "it@pushed.example", mx: findings.OK, remaining: push, want: "account/pushed it@pushed.example"},
		"routed":   {contact: "it@routed.example", route: "127.0.0.2", mx: findings.OK, remaining: push, want: "account/routed postmaster@routed.test"},
		"collects": {contact: "it@office.example", mx: findings.OK, remaining: mailboxDomain, want: "out/office.example it@office.example, mailbox/collects collects@provider.example"},
	} {
		add(directory.Account{Login: login, Contact: c.contact})
		k := findings.Key{Login: login, Domain: mail.Domain(login) + ".example"}
		put := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: k.Domain, Login: login, Route: nexthop.Route{Host: c.route}}}}}
		if c.remaining != nil {
			d := *c.remaining
			d.Name, d.Login = mail.Domain(login)+".test", login
			put.Items = append(put.Items, directory.PutDomain{Domain: d})
		}
		if _, err := command.Propose(t.Context(), n.cluster, put); err != nil {
			t.Fatal(err)
		}
		if err := n.cluster.RemoveWatchedDomain(t.Context(), directory.RemoveDomain{Name: k.Domain, By: "op"}); err != nil {
			t.Fatal(err)
		}
		row, err := n.cluster.DNSFindings().Status(k)
		if err != nil || row.Added == 0 {
			t.Errorf("%+v, %v", row, err)
		}
		recipients, err := n.noticeRouter().ForDNS(&findings.Notice{Kind: findings.NoticeRemoval, Status: row, MX: findings.Finding{Verdict: c.mx}})
		var got []string
		for _, to := range recipients.To {
			got = append(got, fmt.Sprintf("%s %s", to.Queue, to.To[0].Address))
		}
		if err != nil || strings.Join(got, ", ") != c.want {
			t.Errorf("%s: %q, %v; not %q", login, got, err, c.want)
		}
	}
}
