package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// enqueueSent queues an outbound message with a foreign envelope sender, and returns its ID.
func (fx *fixture) enqueueSent(sender *spool.Sender) string {
	fx.t.Helper()
	target := spool.Target{Queue: "out/far.example", To: []mail.Recipient{{Address: "z@far.example"}}}
	m := spool.Enqueue{Envelope: mail.Envelope{From: "win@bonus.example"}, Size: 2, Targets: []spool.Target{target}}
	var out spool.EnqueueResult
	fx.mustApplyTxn(func(txn *spool.Txn) (err error) {
		out, err = txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: m, Copies: []spool.Copy{{Sender: sender}}}, []byte("hi"))
		return err
	})
	return out.ID.String()
}

func TestSentMailIsSelectedByItsSubmitter(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	fx.putMailboxes([]string{"anna"})
	ids := map[string]string{
		"a": fx.enqueueSent(&spool.Sender{Login: "jansen", Server: "192.0.2.10"}),
		"b": fx.enqueueSent(&spool.Sender{Login: "jansen", Server: "exchange"}),
		"c": fx.enqueueSent(&spool.Sender{Login: "jansen"}),
		"d": fx.enqueueSent(&spool.Sender{Login: "anna"}),
		"e": fx.enqueueSent(&spool.Sender{Login: "smit", Server: "exchange"}),
		"f": fx.enqueueSent(&spool.Sender{Login: "smit", Server: "192.0.2.10"}),
		"g": fx.enqueueSent(&spool.Sender{Login: "jansen", Forwarded: true}),
		"h": fx.enqueueSent(nil),
		"i": fx.enqueueBody("account/jansen", "hi"),
	}
	cases := map[wire.Filter]string{
		{Way: "sent"}:                                              "abcdef",
		{Way: "sent", Account: "Jansen"}:                           "abcd",
		{Way: "sent", Account: "anna"}:                             "d",
		{Way: "sent", Account: "jansen", Queue: "out/far.example"}: "abcd",
		{Way: "sent", Account: "jansen", Queue: "account/jansen"}:  "",
		{Account: "jansen"}:                                        "i",
		{SentBy: "::ffff:192.0.2.10"}:                              "af",
		{SentBy: "192.0.2.10", Account: "jansen"}:                  "a",
		{SentBy: "jansen/192.0.2.10"}:                              "a",
		{SentBy: "jansen/Exchange"}:                                "b",
		{SentBy: "jansen/-"}:                                       "c",
		{SentBy: "jansen"}:                                         "abcd",
		{SentBy: "anna", Account: "jansen"}:                        "d",
		{SentBy: "anna", Account: "smit"}:                          "",
	}
	for _, step := range []struct{ state, next string }{{"", "hold"}, {wire.StateHold, "remove"}, {wire.StateTrash, "purge"}} {
		for f, want := range cases {
			f.State = step.state
			if got := labelsOf(ids, collect(t, fx.admin.Messages(fx.ctx(), f, client.Page{}))); got != want {
				t.Errorf("%+v: got %q, want %q", f, got, want)
			}
		}
		fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: step.next, All: true}, nil))
	}
}

func TestSentMailOutlivesItsAccount(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueueSent(&spool.Sender{Login: "jansen"})
	count := func() int {
		return len(collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Account: "jansen", Way: "sent"}, client.Page{})))
	}
	noError(t, fx.admin.RemoveDomain(fx.ctx(), "jansen.example"))
	noError(t, fx.admin.RemoveAccount(fx.ctx(), "jansen"))
	if n := count(); n != 1 {
		t.Errorf("the removed account has %d messages, want 1", n)
	}
	fx.clockOffset += time.Second
	fx.addAccount("jansen")
	if n := count(); n != 0 {
		t.Errorf("a new customer with the same login has %d messages, want 0", n)
	}
}

func TestSelectionOfSentMailIsChecked(t *testing.T) {
	fx, partner := newPartnerFixture(t)
	fx.enqueueSent(&spool.Sender{Login: "jansen"})
	remove := func(c *client.Client, f wire.Filter) error {
		return errOf(c.Act(fx.ctx(), wire.Action{Action: "remove", Filter: &f}, nil))
	}
	wantKind(t, remove(fx.admin, wire.Filter{Way: "sent"}), mail.Invalid, "set all to true")
	wantKind(t, remove(fx.admin, wire.Filter{Way: "received", Account: "jansen"}), mail.Invalid, "way")
	wantKind(t, remove(fx.admin, wire.Filter{Way: "sent", Account: "jansne"}), mail.NotFound, "no account jansne")
	wantKind(t, remove(fx.admin, wire.Filter{SentBy: "jansne/exchange"}), mail.NotFound, "no account jansne")
	for _, text := range []string{" ", "/-", "jansen/", "jansen/exchange/-", "192.0.2.0/24", "0.0.0.0"} {
		wantKind(t, remove(fx.admin, wire.Filter{SentBy: text}), mail.Invalid, "sent_by")
	}
	for _, c := range []*client.Client{partner, fx.customerClient("jansen")} {
		for _, f := range []wire.Filter{{Way: "sent", Account: "jansen"}, {SentBy: "jansen"}} {
			wantKind(t, remove(c, f), mail.Denied, "only the provider")
			for _, err := range c.Messages(fx.ctx(), f, client.Page{}) {
				wantKind(t, err, mail.Denied, "only the provider")
			}
		}
	}
}

func TestSentMailIsRemovedByAPage(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	ids := map[string]string{
		"a": fx.enqueueSent(&spool.Sender{Login: "jansen", Server: "192.0.2.10"}),
		"b": fx.enqueueSent(&spool.Sender{Login: "jansen"}),
		"c": fx.enqueueSent(&spool.Sender{Login: "smit", Server: "192.0.2.10"}),
		"d": fx.enqueueBody("account/jansen", "hi"),
	}
	b := fx.newBrowser("marloes", "operator")
	for _, c := range []struct{ query, command, left string }{
		{"account=jansen&sent_by=192.0.2.10", "--account jansen --sent-by 192.0.2.10", "bcd"},
		{"account=jansen&way=sent", "--sent --account jansen", "cd"},
		{"way=sent", "--sent ALL", "d"},
	} {
		_, page := b.get("/queues?by=message&" + c.query)
		if !strings.Contains(page, `name="all_matches"`) {
			t.Fatalf("%s: the list cannot select all matches: %s", c.query, page)
		}
		_, page = b.get("/confirm?do=remove&all_matches=1&" + hiddenFields(page).Encode())
		if !strings.Contains(page, "bsmtpd queue remove "+c.command) {
			t.Errorf("%s: the page lacks the command with %s", c.query, c.command)
		}
		form := hiddenFields(page)
		if form.Has("all") {
			t.Errorf("%s: a 1.2.0 node would apply this form to all mail: %v", c.query, form)
		}
		form.Set("reason", "spam")
		b.post("/confirm", form)
		if left := labelsOf(ids, collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))); left != c.left {
			t.Errorf("%s: %q is left, want %q", c.query, left, c.left)
		}
	}
}
