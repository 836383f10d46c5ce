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

// A customer's server keeps retrying a message with a mistyped recipient. The attempts count as one result, and
// must not displace other messages.
func TestAMessageThatComesAgainHidesNoOther(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	sent := func(to mail.Address, v history.Verdict, ago time.Duration) {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now.Add(-ago), CommandID: id}
			return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", Outbound: true, From: "jan@jansen.example", To: []mail.Address{to}, Verdict: v, Reply: "450 4.1.2 no such domain"})
		}))
	}
	sent("anna@shop.example", history.Accept, time.Hour)
	for i := range 50 {
		sent("anna@typo.example", history.Defer, time.Duration(50-i)*time.Minute)
	}
	found, err := fx.admin.Find(fx.ctx(), "jan@jansen.example")
	noError(t, err)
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

// Spam has a forged sender, so only the IP address in a complaint identifies the customer.
func TestAnAddressLeadsToWhoseServerItIs(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", "192.0.2.77", ""))
	found, err := fx.admin.Find(fx.ctx(), "192.0.2.77")
	noError(t, err)
	if len(found.Hits) != 1 || found.Hits[0].Name != "jansen" || found.Hits[0].Text != "has the sending server 192.0.2.77" {
		t.Errorf("found: %+v", found)
	}
}

// A shop sends invoices through a mailing service, so the history has the service's address instead of the shop's.
func TestFindHintsAtMailingServices(t *testing.T) {
	fx := newFixture(t)
	for _, query := range []string{"invoices@shop.example", "shop.example"} {
		found, err := fx.admin.Find(fx.ctx(), query)
		noError(t, err)
		if len(found.Hits) != 0 || !strings.Contains(strings.Join(found.Else, " "), "often sent through a mailing service") {
			t.Errorf("%s: %+v", query, found)
		}
	}
}
