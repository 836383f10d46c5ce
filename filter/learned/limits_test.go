package learned

import (
	"fmt"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestTooMuchIsRefusedAndNothingIsDone(t *testing.T) {
	fx := newFixture(t)
	long := make([]string, MaxListSize+1)
	for i := range long {
		long[i] = fmt.Sprint(i)
	}
	for _, c := range []ChangeRecipients{
		{Replace: true, Add: long},
		{Add: long[:MaxChanges+1]},
		{Add: []string{""}},
		{Add: []string{"a\nb"}},
		{Replace: true, Remove: long[:1]},
	} {
		if _, err := fx.changeRecipients(c); mail.KindOf(err) != mail.Invalid && mail.KindOf(err) != mail.Limit {
			t.Errorf("%d and %d recipients: %v", len(c.Add), len(c.Remove), err)
		}
	}
	err := fx.update(func(tx kv.Tx) error {
		return (&Learn{Greylist: make([]GreylistUpdate, MaxObservations+1)}).Apply(tx, fx.now, ownsAll)
	})
	if mail.KindOf(err) != mail.Invalid || fx.countRecords() != 0 {
		t.Error(err, fx.countRecords())
	}
}

// External senders cannot grow the greylist beyond its limit, but existing entries are still updated.
func TestFullGreylistKeepsOnlyExistingSenders(t *testing.T) {
	fx := newFixture(t)
	record := func(sender SenderKey, m GreylistEntry) {
		fx.must(fx.update(func(tx kv.Tx) error {
			return (&Learn{Greylist: []GreylistUpdate{{"jansen", sender, m}}}).Apply(tx, fx.now, ownsAll)
		}))
	}
	record("192.0.2.0/24", GreylistEntry{FirstSeen: fx.now, LastSeen: fx.now})
	fx.must(fx.update(func(tx kv.Tx) error {
		return tx.Set(recordKey(sharedLogin, kindSizes, ""), kv.Encode(Sizes{Greylist: MaxGreylistEntries}))
	}))
	record("198.51.100.0/24", GreylistEntry{FirstSeen: fx.now, LastSeen: fx.now})
	record("192.0.2.0/24", GreylistEntry{FirstSeen: fx.now, LastSeen: fx.now, PassedAt: fx.now})
	known, err := fx.reader().GreylistEntry("jansen", "192.0.2.0/24", fx.now)
	fx.must(err)
	other, err := fx.reader().GreylistEntry("jansen", "198.51.100.0/24", fx.now)
	fx.must(err)
	if s, _ := fx.reader().Sizes(); known.PassedAt == 0 || other != (GreylistEntry{}) || s.Greylist != MaxGreylistEntries {
		t.Errorf("%+v, %+v, %+v", known, other, s)
	}
}
