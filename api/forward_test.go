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

// Elsewhere *@DOMAIN is how all addresses of a domain are written. As one address it would never get mail.
func TestAStarStandsForAllAddressesOfADomain(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	forwards := func() (out []string) {
		for f, err := range w.admin.Forwards(w.ctx(), "jansen", client.Page{}) {
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, string(f.From)+">"+string(f.To[0]))
		}
		return out
	}
	if err := w.admin.PutForward(w.ctx(), "*@jansen.example", wire.PutForward{To: []mail.Address{"*@else.example"}}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(forwards(), " "); got != "@jansen.example>@else.example" {
		t.Errorf("forwarded is %s", got)
	}
	// An older build has kept it as it was typed; that one goes first.
	if err := w.PutForward(w.ctx(), relay.PutForward{Login: "jansen", From: "*@jansen.example", To: []mail.Address{"a@else.example"}, MaxForwards: 10}); err != nil {
		t.Fatal(err)
	}
	for _, left := range []string{"@jansen.example>@else.example", ""} {
		if err := w.admin.RemoveForward(w.ctx(), "*@jansen.example"); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(forwards(), " "); got != left {
			t.Errorf("left is %q, want %q", got, left)
		}
	}
	err := w.admin.PutForward(w.ctx(), "jansen.example", wire.PutForward{To: []mail.Address{"a@else.example"}})
	wantKind(t, err, mail.Invalid, "use @jansen.example for all of its addresses")
	_, err = w.admin.ChangeRecipients(w.ctx(), "jansen.example", wire.RecipientsPatch{Add: []string{"*"}})
	wantKind(t, err, mail.Invalid, "the wildcard *@jansen.example is not allowed")
}

// Mail for info@ goes on to an address that is not there any more. His own server is well, so only the other one's words tell.
func TestADeadForwardIsNamed(t *testing.T) {
	w := well(t)
	run(t, w.admin.PutForward(w.ctx(), "info@jansen.example", wire.PutForward{To: []mail.Address{"jan@gone.example"}}))
	ends := func(what history.EventKind, ago time.Duration, words string) {
		t.Helper()
		run(t, w.apply(func(m *spool.Txn) error {
			id := m.NewID()
			past := history.Writer{Tx: m.Tx, Now: m.Now.Add(-ago), CommandID: id}
			if err := past.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@example.net", To: []mail.Address{"jan@gone.example", "info@jansen.example"}}); err != nil {
				return err
			}
			if err := past.RecordEvent("jansen", id, history.Event{Kind: history.Forwarded, To: []mail.Address{"info@jansen.example"}, Text: "to jan@gone.example"}); err != nil {
				return err
			}
			return past.RecordEvent("jansen", id, history.Event{Kind: what, To: []mail.Address{"jan@gone.example"}, Text: words})
		}))
	}
	ends(history.Delivered, 3*time.Hour, "250 taken")
	if c := check(t, w.explain(), "forwards"); c.Verdict != wire.OK {
		t.Errorf("it works: %+v", c)
	}
	ends(history.Bounced, 2*time.Hour, "550 5.1.1 no such user")
	e := w.explain()
	if c := check(t, e, "forwards"); c.Verdict != wire.Bad || !strings.HasPrefix(e.Summary, "mail for info@jansen.example is forwarded to jan@gone.example, where 1 message bounced") || !strings.HasSuffix(c.Found, ": 550 5.1.1 no such user") {
		t.Errorf("%s\n%+v", e.Summary, c)
	}
	w.toldToHim("forwards", wire.Bad)
	ends(history.Delivered, time.Hour, "250 taken")
	if c := check(t, w.explain(), "forwards"); c.Verdict != wire.OK {
		t.Errorf("the address is back: %+v", c)
	}
}

// All mail would come back, to whoever has sent it, and the customer would hear of it last.
func TestAForwardToADomainThatIsNotThereWarns(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("piet")
	w.out.addrs = map[string][]netip.Addr{"there.example": {netip.MustParseAddr("192.0.2.1")}}
	for to, want := range map[mail.Address]string{"jan@exmaple.example": "exmaple.example", "a@piet.example": "", "a@there.example": ""} {
		got, err := w.admin.Forward(w.ctx(), "info@jansen.example", wire.PutForward{To: []mail.Address{to}})
		if err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, %v", to, got, err)
		}
	}
}
