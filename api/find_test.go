package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// His server tries one message with a typing error again and again. It is one message of those that he has sent, and
// must not hide the offer that he asks for.
func TestAMessageThatComesAgainHidesNoOther(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	sent := func(to mail.Address, v history.Verdict, ago time.Duration) {
		run(t, w.apply(func(m *spool.Txn) error {
			id := m.NewID()
			past := history.Writer{Tx: m.Tx, Now: m.Now.Add(-ago), CommandID: id}
			return past.RecordArrival(id, &history.Attempt{Login: "jansen", Outbound: true, From: "jan@jansen.example", To: []mail.Address{to}, Verdict: v, Reply: "450 4.1.2 no such domain"})
		}))
	}
	sent("anna@shop.example", history.Accept, time.Hour)
	for i := range 50 {
		sent("anna@typo.example", history.Defer, time.Duration(50-i)*time.Minute)
	}
	found, err := w.admin.Find(w.ctx(), "jan@jansen.example")
	run(t, err)
	var to []string
	for _, h := range found.Hits {
		if h.Kind == wire.HitMessage {
			to = append(to, h.Recipients...)
		}
	}
	if len(to) != 2 || to[0] != "anna@typo.example" || to[1] != "anna@shop.example" {
		t.Errorf("found are messages to %q", to)
	}
}

// A complaint has an address alone. The sender of spam is forged: only the address tells whose server it was.
func TestAnAddressLeadsToWhoseServerItIs(t *testing.T) {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	run(t, w.admin.PutRelayServer(w.ctx(), "jansen", "192.0.2.77", ""))
	found, err := w.admin.Find(w.ctx(), "192.0.2.77")
	run(t, err)
	if len(found.Hits) != 1 || found.Hits[0].Name != "jansen" || found.Hits[0].Text != "has the sending server 192.0.2.77" {
		t.Errorf("found: %+v", found)
	}
}

// "Where is Friday's invoice?" The shop sends it by a service, and the history has the service's address.
func TestASenderWhomPeopleSeeMayStandUnderAnother(t *testing.T) {
	w := newTown(t)
	for _, who := range []string{"invoices@shop.example", "shop.example"} {
		found, err := w.admin.Find(w.ctx(), who)
		run(t, err)
		if len(found.Hits) != 0 || !strings.Contains(strings.Join(found.Else, " "), "often sent through a mailing service") {
			t.Errorf("%s: %+v", who, found)
		}
	}
}
