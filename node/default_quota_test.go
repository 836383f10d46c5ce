package node

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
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
	setDefault := func(size mail.Size) []string {
		c := *n.opts.Config
		c.Quota.Default = size
		c.Quota.WhenFull = "defer"
		n.reload(t.Context(), &c, []string{"quota.default"}, nil)
		return n.quotaWarnings().Texts()
	}
	if got := setDefault(2000); len(got) != 1 || !strings.Contains(got[0], ": jansen;") {
		t.Errorf("after lowering: %q", got)
	}
	if got := setDefault(8000); len(got) != 0 {
		t.Errorf("after raising: %q", got)
	}

	wantRejected(t, sendMessage(t, n, "jansen@provider.example", 6000), "452", "4.2.2 mailbox full")
	page, err := history.Reader{R: n.cluster.Spool().R}.Search(&history.Query{Login: "jansen"}, history.Cursor{}, 10)
	if err != nil {
		t.Fatal(err)
	}
	if len(page.Entries) != 2 || page.Entries[0].Verdict != history.Defer {
		t.Errorf("the history has %+v", page.Entries)
	}
}
