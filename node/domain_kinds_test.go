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

// startTransaction connects to the MX listener and sends MAIL.
func startTransaction(t *testing.T, n *Node) *smtp.Client {
	t.Helper()
	c, err := smtp.Dial(n.ListenAddrs()["smtpd.listen"][0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.Mail("anna@world.example"); err != nil {
		t.Fatal(err)
	}
	return c
}

// sendMessage sends a message of about size bytes and returns the rejection, if any.
func sendMessage(t *testing.T, n *Node, to string, size int) error {
	t.Helper()
	c := startTransaction(t, n)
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

func wantRecipients(t *testing.T, n *Node, queue spool.QueueName, want string) {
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

func wantRejected(t *testing.T, err error, code, text string) {
	t.Helper()
	if err == nil || !strings.HasPrefix(err.Error(), code) || !strings.Contains(err.Error(), text) {
		t.Errorf("%v, want %s %s", err, code, text)
	}
}

func TestMailForMailboxDomainsIsStoredInTheMailbox(t *testing.T) {
	n, add := startNode(t, "office@box.example")
	add(directory.Account{Login: "jansen"})
	addDomains(t, n, directory.Domain{Name: "box.example", Login: "jansen"}, directory.Domain{Name: "push.example", Login: "jansen"})
	if err := sendMessage(t, n, "early@box.example", 10); err != nil {
		t.Fatal(err)
	}
	addDomains(t, n, directory.Domain{Name: "box.example", Login: "jansen", Kind: directory.KindMailbox, Addresses: []string{"info"}},
		directory.Domain{Name: "all.example", Login: "jansen", Kind: directory.KindCatchAll})
	for from, to := range map[mail.Address]mail.Address{"shop@box.example": "orders@all.example", "lost@push.example": "nobody@box.example"} {
		if err := command.Do(t.Context(), n.cluster, relay.PutForward{By: "op", Login: "jansen", From: from, To: []mail.Address{to}, MaxForwards: 10}); err != nil {
			t.Fatal(err)
		}
	}
	for _, to := range []string{"Info+x@box.example", "any@all.example", "shop@box.example", "office@box.example"} {
		if err := sendMessage(t, n, to, 10); err != nil {
			t.Errorf("%s: %v", to, err)
		}
	}
	wantRejected(t, sendMessage(t, n, "nobody@box.example", 10), "550", "5.1.1")
	wantRejected(t, sendMessage(t, n, "lost@push.example", 10), "550", "5.1.1")
	wantRecipients(t, n, "mailbox/jansen", "Info+x@box.example any@all.example orders@all.example office@box.example")
	wantRecipients(t, n, "account/jansen", "early@box.example")
	if dest, err := n.noticeRouter().Resolve("nobody@box.example"); err != nil || dest.Queue() != "mailbox/jansen" {
		t.Errorf("a notification goes to %s, %v", dest.Queue(), err)
	}
}

func TestMailboxDomainsNeedNoCallout(t *testing.T) {
	n, add := startNode(t, "")
	add(directory.Account{Login: "jansen", Filtered: true})
	addDomains(t, n, directory.Domain{Name: "all.example", Login: "jansen", Kind: directory.KindCatchAll}, directory.Domain{Name: "push.example", Login: "jansen"})
	if _, err := command.Propose(t.Context(), n.cluster, policy.Put{By: "op", Scope: policy.Scope{Login: "jansen"}, Set: policy.Settings{"recipients": policy.Required, "greylist": "off"}}); err != nil {
		t.Fatal(err)
	}
	c := startTransaction(t, n)
	wantRejected(t, c.Rcpt("info@push.example"), "450", "verification in progress")
	if err := c.Rcpt("info@all.example"); err != nil {
		t.Error(err)
	}
}

func TestOverQuotaReplyNamesWhatUsesTheQuota(t *testing.T) {
	n, add := startNode(t, "")
	for login, kind := range map[mail.Login]directory.DomainKind{"waits": directory.KindPush, "kept": directory.KindCatchAll} {
		add(directory.Account{Login: login, Quota: 3000})
		addDomains(t, n, directory.Domain{Name: mail.Domain(login + ".example"), Login: login, Kind: kind})
		to, text := "a@"+string(login)+".example", "mailbox full (mostly mail queued for the recipient's server)"
		if kind != directory.KindPush {
			text = "mailbox full (mostly mail stored in the mailbox)"
		}
		if err := sendMessage(t, n, to, 2000); err != nil {
			t.Fatal(err)
		}
		wantRejected(t, sendMessage(t, n, to, 2000), "552", "5.2.2 "+text)
		if _, err := command.Propose(t.Context(), n.cluster, directory.PutAccounts{By: "op", Items: []directory.PutAccount{
			{Account: directory.Account{Login: login, Quota: 1000}, IfVersion: directory.AnyVersion}}}); err != nil {
			t.Fatal(err)
		}
		wantRejected(t, sendMessage(t, n, to, 10), "552", "5.2.2 <"+to+">: "+text)
	}
}
