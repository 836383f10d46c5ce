package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/sending"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A customer's server retries deferred mail automatically, so no action is needed. The warning appears only while
// the deferrals last, and everything except the SMTP reply is translated.
func TestADeferredSenderNeedsNoAction(t *testing.T) {
	fx := newHealthyFixture(t)
	rejection := relay.RejectionCount{Client: relay.Client{Login: "jansen", Server: "exchange"}, From: "piet@jansen.example", To: "anna@world.example", Count: 3,
		Reply: mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}}
	recordRejection := func() {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			_, err := relay.RecordAbuse{Rejections: []relay.RejectionCount{rejection}}.Apply(txn.Tx, txn.Now, func(mail.Login) (bool, error) { return true, nil })
			return err
		}))
	}
	rejectionCheck := func() wire.Check {
		t.Helper()
		e, err := fx.admin.ExplainRelayTo(fx.ctx(), "jansen", "nl")
		noError(t, err)
		for _, c := range e.Checks {
			if c.Name == "refused" {
				return c
			}
		}
		t.Fatal("the rejection check is missing")
		return wire.Check{}
	}
	recordRejection()
	if c := rejectionCheck(); c.Verdict != wire.Warn || !strings.Contains(c.Says, "Uw server bewaart de berichten") || !strings.HasPrefix(c.Do, "U hoeft niets te doen") ||
		!strings.HasPrefix(c.Said, "SMTP-code 451 4.7.1. ") || strings.Contains(c.Said, "cannot be checked") {
		t.Errorf("while mail is being deferred: %+v", c)
	}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		id := txn.NewID()
		historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now.Add(time.Second), CommandID: id}
		return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", Outbound: true, From: rejection.From, To: []mail.Address{rejection.To}})
	}))
	if c := rejectionCheck(); c.Verdict != wire.OK || c.Said != "" {
		t.Errorf("after the message was accepted: %+v", c)
	}
	fx.clockOffset = time.Minute
	recordRejection()
	if c := rejectionCheck(); c.Verdict != wire.Warn {
		t.Errorf("after a new deferral: %+v", c)
	}
	rejection.Reply = mail.Reply{Code: 450, Status: mail.Status{4, 1, 2}, Text: "<anna@wrold.example>: domain wrold.example does not exist according to DNS; check the spelling"}
	rejection.To = "anna@wrold.example"
	fx.clockOffset += time.Minute
	recordRejection()
	if c := rejectionCheck(); !strings.Contains(c.Do, "typefout") {
		t.Errorf("the typo is not reported to the customer: %+v", c)
	}
	rejection.Reply, rejection.From, rejection.To = mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "name or password is wrong"}, "", ""
	fx.clockOffset += time.Minute
	recordRejection()
	if c := rejectionCheck(); c.Verdict != wire.Bad || !strings.Contains(c.Says, "onjuist wachtwoord") || !strings.Contains(c.Found, "jansen/exchange received this reply 3 times") || !strings.Contains(c.Advice, "relay server password jansen exchange") {
		t.Errorf("with a wrong password: %+v", c)
	}
	rejection.Client.Server = "" // a phone with the account's login, while other devices can send
	for _, c := range []struct {
		reply mail.Reply
		want  string
	}{
		{mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "name or password is wrong, from <192.0.2.10>"}, "kan niet verzenden door een onjuist wachtwoord"},
		{mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: "too many wrong passwords, from <192.0.2.10>"}, "kunnen ook andere apparaten op hetzelfde IP-adres niet inloggen"},
	} {
		rejection.Reply = c.reply
		fx.clockOffset += time.Minute
		recordRejection()
		if got := rejectionCheck(); got.Verdict != wire.Warn || !strings.Contains(got.Says, c.want) || !strings.Contains(got.Said, "192.0.2.10") || !strings.Contains(got.Advice, "at that IP address") {
			t.Errorf("after %s the customer sees: %+v", c.reply, got)
		}
	}
	fx.clockOffset = 3 * time.Hour
	if c := rejectionCheck(); c.Verdict != wire.OK || c.Do != "" {
		t.Errorf("hours after the outage the customer sees: %+v", c)
	}
}

// suspectLimitRelay limits suspect servers to ten messages to new recipients.
type suspectLimitRelay struct{ sending.NopRelay }

func (suspectLimitRelay) Plan(*directory.Account) relay.Plan { return relay.Plan{SuspectMessages: 10} }

// When a suspect server has reached its limit for new recipients, no check may claim that it can still send.
func TestASuspectServersLimitIsNotDenied(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.setDeps(func(d *Deps) { d.Relay = suspectLimitRelay{} })
	noError(t, fx.admin.SetRelayStatus(fx.ctx(), "jansen", "-", wire.SetRelayStatus{Status: "suspect", Reason: "it has sent a virus"}))
	noError(t, fx.apply(func(txn *spool.Txn) error {
		for range 20 {
			sent := relay.Submission{Client: relay.Client{Login: "jansen"}, Recipients: 1, AccountDomain: "jansen.example", Plan: suspectLimitRelay{}.Plan(nil)}
			if _, err := sent.Charge(txn.Tx, fx.Now(), 100); err != nil {
				return err
			}
		}
		return nil
	}))
	e, err := fx.admin.ExplainRelay(fx.ctx(), "jansen")
	noError(t, err)
	for _, c := range e.Checks {
		if c.Name == "limit" && !strings.Contains(c.Found, "can send to new recipients again after") {
			t.Errorf("%+v", c)
		}
	}
}
