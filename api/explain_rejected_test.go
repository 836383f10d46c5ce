package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/tier"
)

// Mail can be rejected although the customer's server is healthy. The explanation must report that, except for
// rejected spam.
func TestExplainReportsRejectedMail(t *testing.T) {
	fx := newHealthyFixture(t)
	refuse := func(reason, reply string) {
		t.Helper()
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now.Add(-time.Hour), CommandID: id}
			return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@shop.example", To: []mail.Address{"info@jansen.example"}, Verdict: history.Reject, Reason: reason, Reply: reply})
		}))
	}
	refuse("its words (12.0)", "550 5.7.1 the message looks like spam")
	for _, c := range fx.explain().Checks {
		if c.Name == "refused" {
			t.Errorf("spam: %+v", c)
		}
	}
	refuse("there is no room: 9MiB of 10MiB are used", "552 5.2.2 mailbox full")
	if c := findCheck(t, fx.explain(), "refused"); c.Verdict != wire.Warn || !strings.Contains(c.Found, "1 message for this account was rejected in the last 24 hours, most recently ") || !strings.HasSuffix(c.Found, "from anna@shop.example: 552 5.2.2 mailbox full") {
		t.Errorf("%+v", c)
	}
	fx.wantCustomerText("refused", wire.Warn)
	// A rejection by the enqueue command has no reply in its history record.
	refuse("there is no room: 9MiB of 10MiB are used", "")
	if c := findCheck(t, fx.explain(), "refused"); !strings.HasSuffix(c.Found, "from anna@shop.example: there is no room: 9MiB of 10MiB are used") {
		t.Errorf("%+v", c)
	}
	fx.enqueue("account/jansen", "anna@shop.example", "info@jansen.example", 100, time.Hour)
	delete(fx.net.banners, "192.0.2.10:25")
	e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", true, true)
	noError(t, err)
	if !strings.Contains(e.Says, "We had to reject some other mail") {
		t.Error(e.Says)
	}
}

// A spam run must not hide an earlier rejection or, beyond the limit of the scan, do so silently.
func TestExplainScansPastRejectedSpam(t *testing.T) {
	tier.LongUnderRace(t)
	fx := newHealthyFixture(t)
	noError(t, fx.admin.PutForward(fx.ctx(), "sales@jansen.example", wire.PutForward{To: []mail.Address{"jan@else.example"}}))
	const overQuota, spam = "there is no room: 9MiB of 10MiB are used", "its words (12.0)"
	record := func(n int, verdict history.Verdict, reason string) {
		for range n {
			noError(t, fx.apply(func(txn *spool.Txn) error {
				id := txn.NewID()
				historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
				return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@shop.example", To: []mail.Address{"info@jansen.example"}, Verdict: verdict, Reason: reason})
			}))
		}
	}
	want := func(name string, verdict wire.Verdict, text string) {
		t.Helper()
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", true, true)
		noError(t, err)
		if c := findCheck(t, e, name); c.Verdict != verdict || !strings.HasPrefix(c.Found, text) || c.Says == "" {
			t.Errorf("got %+v, want %s: %s", c, verdict, text)
		}
	}
	record(1, history.Reject, overQuota)
	record(600, history.Reject, spam)
	want("refused", wire.Warn, "1 message for this account was rejected")
	record(4500, history.Reject, spam)
	want("refused", wire.Skipped, "not all recent rejections")
	want("forwards", wire.OK, "no forwarded mail has bounced recently")
	record(2, history.Reject, overQuota)
	want("refused", wire.Warn, "at least 2 messages for this account were rejected")
	record(5001, history.Accept, "")
	want("forwards", wire.Skipped, "no bounce was found, but not all")
}
