package learned

import (
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestExpiredRecordsArePrunedInBatches(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "")
	fx.recordStatus("klaas", Known, "")
	fx.greylist("jansen", "192.0.2.0/24")
	fx.greylist("jansen", "bank.example")
	fx.learn(Learn{Harvest: []HarvestUpdate{{Key: "192.0.2.0/24", Unknown: 1}}, Samples: []Sample{{Login: "jansen", Tokens: []uint64{1, 2}}, {Login: "jansen", Tokens: []uint64{2}}}})
	fx.advance(6 * time.Minute)
	fx.greylist("jansen", "bank.example")
	if n := fx.prune(1); n != 0 {
		t.Errorf("%d rows left before their time", n)
	}
	fx.advance(GreylistRetryWindow)
	if n := fx.prune(3); n != 4 { // piet, the network's greylist entry and harvest counter, and the bank's per-account entry
		t.Errorf("%d rows left after a day; expected 4", n)
	}
	if s, _ := fx.reader().Sizes(); s != (Sizes{Greylist: 1, Verifications: 1, Tokens: 2 + 2}) {
		t.Errorf("%+v", s)
	}
	fx.advance(tokenTTLDays * day)
	fx.prune(2)
	if s, _ := fx.reader().Sizes(); s != (Sizes{}) {
		t.Errorf("%+v", s)
	}
}

func TestDeleteAccountRemovesAllRecords(t *testing.T) {
	fx := newFixture(t)
	_, err := fx.changeRecipients(ChangeRecipients{Replace: true, Add: []string{"piet"}})
	fx.must(err)
	fx.recordStatus("klaas", Known, "")
	fx.greylist("jansen", "192.0.2.0/24")
	fx.learn(Learn{Samples: []Sample{{Login: "jansen", Tokens: []uint64{1}}, {Login: "jansen2", Tokens: []uint64{1}}}})
	remove := func(tx kv.Tx) error {
		if err := DeleteDomain(tx, fx.now, "jansen", "jansen.example"); err != nil {
			return err
		}
		return DeleteAccount(tx, "jansen")
	}
	fx.must(fx.update(remove))
	// jansen2's token, marker, vocabulary and change; Sizes; and the tombstone until the next pass
	if n := fx.prune(2); n < 6 || fx.countRecords() != 5+1 {
		t.Errorf("%d rows left, and %d are there", n, fx.countRecords())
	}
	if fx.prune(100); fx.countRecords() != 5 {
		t.Errorf("%d rows are there", fx.countRecords())
	}

	// The login is reused before all of its records have expired.
	fx.recordStatus("klaas", Known, "")
	fx.must(fx.update(remove))
	fx.must(fx.update(func(tx kv.Tx) error { return PurgeDeletedAccount(tx, fx.now, "jansen") }))
	if fx.countRecords() != 5 {
		t.Errorf("%d rows are there", fx.countRecords())
	}
}

func TestUpdatesForUnknownAccountsAreIgnored(t *testing.T) {
	fx := newFixture(t)
	c := Learn{Greylist: []GreylistUpdate{{"gone", "192.0.2.0/24", GreylistEntry{FirstSeen: 1, LastSeen: 1}}}, Recipients: []RecipientUpdate{{Login: "gone", Domain: "x.example", Local: "a"}},
		Samples: []Sample{{Login: "gone", Tokens: []uint64{1}}}, Harvest: []HarvestUpdate{{Login: "gone", Key: "x.example", Unknown: 1}}}
	fx.must(fx.update(func(tx kv.Tx) error {
		return c.Apply(tx, fx.now, func(mail.Login, mail.Domain) (bool, error) { return false, nil })
	}))
	if fx.countRecords() != 0 {
		t.Errorf("%d rows", fx.countRecords())
	}
}
