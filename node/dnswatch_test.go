package node

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/directory"
	watched "bsmtpd/dnswatch/rows"
	"bsmtpd/mail"
)

// The account LOGIN loses LOGIN.example, and may keep LOGIN.test.
func TestWhereTheLetterAboutARemovedDomainGoes(t *testing.T) {
	n, add := provider(t, "postmaster@provider.example")
	push, box := &directory.Domain{}, &directory.Domain{Kind: directory.KindBox, Addresses: []string{"postmaster"}}
	for login, c := range map[mail.Login]struct {
		contact mail.Address
		route   string // of the removed domain
		mx      watched.Verdict
		keeps   *directory.Domain
		want    string
	}{
		"last":     {mx: watched.Right},
		"inside":   {contact: "it@inside.example", mx: watched.Right},
		"outside":  {contact: "it@office.example", mx: watched.Right, want: "out/office.example it@office.example"},
		"moved":    {contact: "it@moved.example", mx: watched.Elsewhere, want: "out/moved.example it@moved.example"},
		"stranger": {mx: watched.Elsewhere},
		"pushed":   {contact: "it@pushed.example", mx: watched.Right, keeps: push, want: "account/pushed it@pushed.example"},
		"routed":   {contact: "it@routed.example", route: "127.0.0.2", mx: watched.Right, keeps: push, want: "account/routed postmaster@routed.test"},
		"collects": {contact: "it@office.example", mx: watched.Right, keeps: box, want: "out/office.example it@office.example, mailbox/collects collects@provider.example"},
	} {
		add(directory.Account{Login: login, Contact: c.contact})
		k := watched.Key{Login: login, Domain: mail.Domain(login) + ".example"}
		put := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: k.Domain, Login: login, Route: directory.Route{Host: c.route}}}}}
		if c.keeps != nil {
			d := *c.keeps
			d.Name, d.Login = mail.Domain(login)+".test", login
			put.Items = append(put.Items, directory.PutDomain{Domain: d})
		}
		if _, err := n.cluster.PutDomains(t.Context(), put); err != nil {
			t.Fatal(err)
		}
		if err := n.cluster.RemoveWatched(t.Context(), directory.RemoveDomain{Name: k.Domain, By: "op"}); err != nil {
			t.Fatal(err)
		}
		row, err := n.cluster.Watched().Watch(k)
		if err != nil || row.Added == 0 {
			t.Errorf("%+v, %v", row, err)
		}
		who, err := n.places().technical(&watched.Notice{Letter: watched.Removal, Watch: row, MX: watched.Finding{Verdict: c.mx}})
		var got []string
		for _, to := range who.To {
			got = append(got, fmt.Sprintf("%s %s", to.Queue, to.To[0].Address))
		}
		if err != nil || strings.Join(got, ", ") != c.want {
			t.Errorf("%s: %q, %v; not %q", login, got, err, c.want)
		}
	}
}
