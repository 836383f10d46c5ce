package api

import (
	"net/url"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// enqueueHeld queues an outbound message of one of jansen's senders with a hold, and returns its ID.
func (fx *fixture) enqueueHeld(server, by string) string {
	fx.t.Helper()
	const body = "Subject: private words\r\n\r\nhi\r\n"
	target := spool.Target{Queue: "out/far.example", To: []mail.Recipient{{Address: "z@far.example"}}}
	m := spool.Enqueue{Envelope: mail.Envelope{From: "win@bonus.example"}, Size: int64(len(body)), Targets: []spool.Target{target}}
	var out spool.EnqueueResult
	fx.mustApplyTxn(func(txn *spool.Txn) (err error) {
		c := spool.Copy{Sender: &spool.Sender{Login: "jansen", Server: server}, Hold: &spool.Hold{By: by, At: txn.Now}}
		out, err = txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: m, Copies: []spool.Copy{c}}, []byte(body))
		return err
	})
	return out.ID.String()
}

func TestOnlyOperatorsAndSupportReleaseHeldSpam(t *testing.T) {
	fx, partner := newPartnerFixture(t)
	ids := map[string]string{
		"a": fx.enqueueHeld("exchange", spool.BySpamCheck),
		"b": fx.enqueueHeld("exchange", "marloes"),
		"c": fx.enqueueHeld("blocked", spool.BySpamCheck),
	}
	fx.mustApplyTxn(func(txn *spool.Txn) error {
		return errOf(relay.SetStatus{Client: relay.Client{Login: "jansen", Server: "blocked"}, Status: relay.Unsafe}.Apply(txn.Tx, txn.Now))
	})
	wantHeld := func(want string) {
		t.Helper()
		if got := labelsOf(ids, collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{State: wire.StateHold}, client.Page{}))); got != want {
			t.Fatalf("held are %q, want %q", got, want)
		}
	}
	fx.addUser("hanna", "helpdesk")
	for _, c := range []*client.Client{partner, fx.customerClient("jansen"), fx.logIn("hanna", longPassword)} {
		for _, action := range []string{"hold", "release", "bounce"} {
			if p, _ := c.Act(fx.ctx(), wire.Action{Action: action, IDs: []string{ids["a"]}}, nil); p.Done != 0 {
				t.Errorf("%s: %+v", action, p)
			}
		}
	}
	wantHeld("abc")
	wholeQueue := wire.Action{Action: "release", Filter: &wire.Filter{Queue: "out/far.example"}, DryRun: true}
	if p, err := fx.admin.Act(fx.ctx(), wholeQueue, nil); err != nil || p.Done != 1 || len(p.Warnings) != 1 {
		t.Errorf("a release that names no sender: %+v, %v", p, err)
	}

	b := fx.newBrowser("sam", "support")
	wantKind(t, errOf(fx.logIn("sam", longPassword).Act(fx.ctx(), wire.Action{Action: "remove", All: true}, nil)), mail.Denied, "support role")
	const selection = "by=message&state=hold&way=sent&account=jansen"
	if _, page := b.get("/queues?" + selection); !strings.Contains(page, `value="release"`) {
		t.Errorf("support is not offered a release: %s", page)
	}
	form, _ := url.ParseQuery(selection + "&do=release&all_matches=1&reason=newsletter&messages=2")
	if _, page := b.get("/confirm?" + form.Encode()); !strings.Contains(page, "Release 2 messages") ||
		!strings.Contains(page, "released as wanted") || strings.Contains(page, "private words") {
		t.Errorf("the confirmation is wrong, or shows a subject: %s", page)
	}
	if _, page := b.post("/confirm", form); !strings.Contains(page, "1 message released") || !strings.Contains(page, "its text then passes") {
		t.Errorf("the result is wrong: %s", page)
	}
	wantHeld("bc")
}
