package node

import (
	"fmt"
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// stranger has begun a message.
func stranger(t *testing.T, n *Node) *smtp.Client {
	t.Helper()
	c, err := smtp.Dial(n.Listens()["smtpd.listen"][0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.Mail("anna@world.example"); err != nil {
		t.Fatal(err)
	}
	return c
}

// write sends a message of about so many bytes; why it was refused.
func write(t *testing.T, n *Node, to string, size int) error {
	t.Helper()
	c := stranger(t, n)
	defer c.Close()
	if err := c.Rcpt(to); err != nil {
		return err
	}
	w, err := c.Data()
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(w, "Subject: hello\r\n\r\n", strings.Repeat("12345678\r\n", size/10))
	return w.Close()
}

func addDomains(t *testing.T, n *Node, domains ...directory.Domain) {
	t.Helper()
	for _, d := range domains {
		puts, err := command.Propose(t.Context(), n.cluster, directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: d, IfVersion: directory.AnyVersion}}})
		if err != nil || puts[0].Err() != nil {
			t.Fatal(puts, err)
		}
	}
}

func wantIn(t *testing.T, n *Node, queue spool.QueueName, want string) {
	t.Helper()
	var to []string
	var err error
	for m := range n.cluster.Spool().Messages(queue, 0, &err) {
		for _, r := range m.To {
			to = append(to, string(r.Address))
		}
	}
	if got := strings.Join(to, " "); err != nil || got != want {
		t.Errorf("%s has mail for %q, want %q; %v", queue, got, want, err)
	}
}

func wantRefused(t *testing.T, err error, code, words string) {
	t.Helper()
	if err == nil || !strings.HasPrefix(err.Error(), code) || !strings.Contains(err.Error(), words) {
		t.Errorf("%v, want %s %s", err, code, words)
	}
}

func TestMailForBoxesIsKeptInTheMailbox(t *testing.T) {
	n, add := provider(t, "office@box.example")
	add(directory.Account{Login: "jansen"})
	addDomains(t, n, directory.Domain{Name: "box.example", Login: "jansen"}, directory.Domain{Name: "push.example", Login: "jansen"})
	if err := write(t, n, "early@box.example", 10); err != nil {
		t.Fatal(err)
	}
	addDomains(t, n, directory.Domain{Name: "box.example", Login: "jansen", Kind: directory.KindMailbox, Addresses: []string{"info"}},
		directory.Domain{Name: "all.example", Login: "jansen", Kind: directory.KindCatchAll})
	for from, to := range map[mail.Address]mail.Address{"shop@box.example": "orders@all.example", "lost@push.example": "nobody@box.example"} {
		if err := command.Do(t.Context(), n.cluster, relay.PutForward{By: "op", Login: "jansen", From: from, To: []mail.Address{to}, MaxForwards: 10}); err != nil {
			t.Fatal(err)
		}
	}
	for _, to := range []string{"Info+x@box.example", "any@all.example", "shop@box.example", "office@box.example", "lost@push.example"} {
		if err := write(t, n, to, 10); err != nil {
			t.Errorf("%s: %v", to, err)
		}
	}
	wantRefused(t, write(t, n, "nobody@box.example", 10), "550", "5.1.1")
	wantIn(t, n, "mailbox/jansen", "Info+x@box.example any@all.example orders@all.example office@box.example")
	wantIn(t, n, "account/jansen", "early@box.example lost@push.example")
	if place, _, err := n.noticeRouter().Resolve("nobody@box.example"); err != nil || place.Queue != "mailbox/jansen" {
		t.Errorf("a notification goes to %s, %v", place.Queue, err)
	}
}

func TestTheFilterAsksNoServerAboutABox(t *testing.T) {
	n, add := provider(t, "")
	add(directory.Account{Login: "jansen", Filtered: true})
	addDomains(t, n, directory.Domain{Name: "all.example", Login: "jansen", Kind: directory.KindCatchAll}, directory.Domain{Name: "push.example", Login: "jansen"})
	if _, err := command.Propose(t.Context(), n.cluster, policy.Put{By: "op", Scope: policy.Scope{Login: "jansen"}, Set: policy.Settings{"recipients": policy.Required, "greylist": "off"}}); err != nil {
		t.Fatal(err)
	}
	c := stranger(t, n)
	wantRefused(t, c.Rcpt("info@push.example"), "450", "verification in progress")
	if err := c.Rcpt("info@all.example"); err != nil {
		t.Error(err)
	}
}

func TestWhoFindsAnAccountFullHearsWhatFillsIt(t *testing.T) {
	n, add := provider(t, "")
	for login, kind := range map[mail.Login]directory.DomainKind{"waits": directory.KindPush, "kept": directory.KindCatchAll} {
		add(directory.Account{Login: login, Quota: 3000})
		addDomains(t, n, directory.Domain{Name: mail.Domain(login + ".example"), Login: login, Kind: kind})
		to, words := "a@"+string(login)+".example", "mailbox full (mostly mail queued for the recipient's server)"
		if kind != directory.KindPush {
			words = "mailbox full (mostly mail stored in the mailbox)"
		}
		if err := write(t, n, to, 2000); err != nil {
			t.Fatal(err)
		}
		wantRefused(t, write(t, n, to, 2000), "552", "5.2.2 "+words)
		if _, err := command.Propose(t.Context(), n.cluster, directory.PutAccounts{By: "op", Items: []directory.PutAccount{
			{Account: directory.Account{Login: login, Quota: 1000}, IfVersion: directory.AnyVersion}}}); err != nil {
			t.Fatal(err)
		}
		wantRefused(t, write(t, n, to, 10), "552", "5.2.2 <"+to+">: "+words)
	}
}
