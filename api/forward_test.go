package api

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Other systems write a catch-all as *@DOMAIN. As a literal address it would never receive mail.
func TestAStarStandsForAllAddressesOfADomain(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	forwards := func() (out []string) {
		for f, err := range fx.admin.Forwards(fx.ctx(), "jansen", client.Page{}) {
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, string(f.From)+">"+string(f.To[0]))
		}
		return out
	}
	if err := fx.admin.PutForward(fx.ctx(), "*@jansen.example", wire.PutForward{To: []mail.Address{"*@else.example"}}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(forwards(), " "); got != "@jansen.example>@else.example" {
		t.Errorf("forwarded is %s", got)
	}
	// An older build stored the address literally. That forward is removed first.
	if err := fx.PutForward(fx.ctx(), relay.PutForward{Login: "jansen", From: "*@jansen.example", To: []mail.Address{"a@else.example"}, MaxForwards: 10}); err != nil {
		t.Fatal(err)
	}
	for _, left := range []string{"@jansen.example>@else.example", ""} {
		if err := fx.admin.RemoveForward(fx.ctx(), "*@jansen.example"); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(forwards(), " "); got != left {
			t.Errorf("left is %q, want %q", got, left)
		}
	}
	err := fx.admin.PutForward(fx.ctx(), "jansen.example", wire.PutForward{To: []mail.Address{"a@else.example"}})
	wantKind(t, err, mail.Invalid, "use @jansen.example for all of its addresses")
	_, err = fx.admin.ChangeRecipients(fx.ctx(), "jansen.example", wire.RecipientsPatch{Add: []string{"*"}})
	wantKind(t, err, mail.Invalid, "the wildcard *@jansen.example is not allowed")
}

// A forward's target no longer exists. The customer's server is healthy, so only the remote server's reply shows
// the problem.
func TestADeadForwardIsNamed(t *testing.T) {
	fx := newHealthyFixture(t)
	noError(t, fx.admin.PutForward(fx.ctx(), "info@jansen.example", wire.PutForward{To: []mail.Address{"jan@gone.example"}}))
	recordOutcome := func(kind history.EventKind, ago time.Duration, reply string) {
		t.Helper()
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now.Add(-ago), CommandID: id}
			if err := historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@example.net", To: []mail.Address{"jan@gone.example", "info@jansen.example"}}); err != nil {
				return err
			}
			if err := historyWriter.RecordEvent("jansen", id, history.Event{Kind: history.Forwarded, To: []mail.Address{"info@jansen.example"}, Text: "to jan@gone.example"}); err != nil {
				return err
			}
			return historyWriter.RecordEvent("jansen", id, history.Event{Kind: kind, To: []mail.Address{"jan@gone.example"}, Text: reply})
		}))
	}
	recordOutcome(history.Delivered, 3*time.Hour, "250 taken")
	if c := findCheck(t, fx.explain(), "forwards"); c.Verdict != wire.OK {
		t.Errorf("it works: %+v", c)
	}
	recordOutcome(history.Bounced, 2*time.Hour, "550 5.1.1 no such user")
	e := fx.explain()
	if c := findCheck(t, e, "forwards"); c.Verdict != wire.Bad || !strings.HasPrefix(e.Summary, "mail for info@jansen.example is forwarded to jan@gone.example, where 1 message bounced") || !strings.HasSuffix(c.Found, ": 550 5.1.1 no such user") {
		t.Errorf("%s\n%+v", e.Summary, c)
	}
	fx.wantCustomerText("forwards", wire.Bad)
	recordOutcome(history.Delivered, time.Hour, "250 taken")
	if c := findCheck(t, fx.explain(), "forwards"); c.Verdict != wire.OK {
		t.Errorf("the address is back: %+v", c)
	}
}

// All forwarded mail would bounce to its senders, and the customer would be the last to notice.
func TestAForwardToADomainThatIsNotThereWarns(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	fx.net.addrs = map[string][]netip.Addr{"there.example": {netip.MustParseAddr("192.0.2.1")}}
	for to, want := range map[mail.Address]string{"jan@exmaple.example": "exmaple.example", "a@piet.example": "", "a@there.example": ""} {
		got, err := fx.admin.Forward(fx.ctx(), "info@jansen.example", wire.PutForward{To: []mail.Address{to}})
		if err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, %v", to, got, err)
		}
	}
}
