package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestALowerDefaultQuotaNamesTheFullAccounts(t *testing.T) {
	n, add := startNode(t, "")
	for login, quota := range map[mail.Login]int64{"jansen": 0, "bakker": 1 << 20} {
		add(directory.Account{Login: login, Quota: quota})
		if err := sendMessage(t, n, string(login)+"@provider.example", 3000); err != nil {
			t.Fatal(err)
		}
	}
	wantNamed := func(size mail.Size, want ...mail.Login) {
		t.Helper()
		c := *n.opts.Config
		c.Quota.Default = size
		c.Quota.WhenFull = "defer"
		n.reload(t.Context(), &c, []string{"quota.default"}, nil)
		for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
			got := slices.Collect(stateAdapter{n.cluster}.capacity().Refusing(n.cluster.Now(), new(error)))
			if slices.Equal(got, want) {
				return
			}
			if time.Since(start) > time.Minute {
				t.Fatalf("with a default of %s, the full accounts are %v", size, got)
			}
		}
	}
	wantNamed(2000, "jansen")
	wantNamed(12_000)

	wantRejected(t, sendMessage(t, n, "jansen@provider.example", 9000), "452", "4.2.2 mailbox full")
	page, err := history.Reader{R: n.cluster.Spool().R}.Search(&history.Query{Login: "jansen"}, history.Cursor{}, 10)
	if err != nil {
		t.Fatal(err)
	}
	if len(page.Entries) != 2 || page.Entries[0].Verdict != history.Defer {
		t.Errorf("the history has %+v", page.Entries)
	}
}

func TestRCPTCountsSpamAsRoomAndLeavesATenthToPushedMail(t *testing.T) {
	const header = "X-Bsmtpd-Filter: tag; " + spool.JunkParam + ";\r\n"
	n, add := startNode(t, "")
	add(directory.Account{Login: "jansen", Quota: 100_000})
	addDomains(t, n, directory.Domain{Name: "push.example", Login: "jansen"})
	store := func(headers string, size int) {
		t.Helper()
		target := spool.Target{Queue: "mailbox/jansen", To: []mail.Recipient{{Address: "jansen@provider.example"}}}
		m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: []spool.Target{target}, Size: int64(size - len(headers))}, Copies: []spool.Copy{{PrependHeaders: headers}}}
		out, err := n.cluster.StoreMessage(t.Context(), intake.Message{Mail: m}, strings.NewReader(strings.Repeat("x", size-len(headers))), nil)
		if err != nil || out.ID == 0 {
			t.Fatal(out, err)
		}
	}
	store(header, 30_000)
	store("", 50_000)
	for _, c := range []struct {
		to         string
		size, code int // the sizes allow for a quota warning
	}{
		{"jansen@provider.example", 37_000, 250}, {"jansen@provider.example", 40_001, 552},
		{"info@push.example", 47_000, 250}, {"info@push.example", 50_001, 552},
	} {
		client := startTransaction(t, n)
		for _, line := range []string{"RSET", fmt.Sprintf("MAIL FROM:<s@world.example> SIZE=%d", c.size)} {
			client.Text.PrintfLine("%s", line)
			if _, _, err := client.Text.ReadResponse(250); err != nil {
				t.Fatal(err)
			}
		}
		client.Text.PrintfLine("RCPT TO:<%s>", c.to)
		if _, _, err := client.Text.ReadResponse(c.code); err != nil {
			t.Errorf("%d bytes for %s: %v", c.size, c.to, err)
		}
		client.Close()
	}
}
