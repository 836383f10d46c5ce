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

// A customer's server that is put off comes again by itself. He has nothing to do, and hears of it only while it
// goes on, in his own language; the reply is all that stands there in English.
func TestWhoWasPutOffHasNothingToDo(t *testing.T) {
	w := well(t)
	refused := relay.Rejection{Client: relay.Client{Login: "jansen", Server: "exchange"}, From: "piet@jansen.example", To: "anna@world.example", Count: 3,
		Reply: mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}}
	heard := func() {
		run(t, w.apply(func(m *spool.Txn) error {
			_, err := relay.RecordAbuse{Rejections: []relay.Rejection{refused}}.Apply(m.Tx, m.Now, func(mail.Login) (bool, error) { return true, nil })
			return err
		}))
	}
	told := func() wire.Check {
		t.Helper()
		e, err := w.admin.ExplainRelayTo(w.ctx(), "jansen", "nl")
		run(t, err)
		for _, c := range e.Checks {
			if c.Name == "refused" {
				return c
			}
		}
		t.Fatal("refusals are not looked at")
		return wire.Check{}
	}
	heard()
	if c := told(); c.Verdict != wire.Warn || !strings.Contains(c.Says, "Uw server bewaart de berichten") || !strings.HasPrefix(c.Do, "U hoeft niets te doen") ||
		!strings.HasPrefix(c.Said, "451 4.7.1 ") || strings.Contains(c.Said, "received this reply") {
		t.Errorf("while it goes on he reads: %+v", c)
	}
	run(t, w.apply(func(m *spool.Txn) error {
		id := m.NewID()
		past := history.Writer{Tx: m.Tx, Now: m.Now.Add(time.Second), CommandID: id}
		return past.RecordArrival(id, &history.Attempt{Login: "jansen", Outbound: true, From: refused.From, To: []mail.Address{refused.To}})
	}))
	if c := told(); c.Verdict != wire.OK || c.Said != "" {
		t.Errorf("the message was taken, and he reads: %+v", c)
	}
	w.ahead = time.Minute
	heard()
	if c := told(); c.Verdict != wire.Warn {
		t.Errorf("it begins anew, and he reads: %+v", c)
	}
	refused.Reply = mail.Reply{Code: 450, Status: mail.Status{4, 1, 2}, Text: "<anna@wrold.example>: domain wrold.example does not exist according to DNS; check the spelling"}
	refused.To = "anna@wrold.example"
	w.ahead += time.Minute
	heard()
	if c := told(); !strings.Contains(c.Do, "typefout") {
		t.Errorf("nobody tells him of his typing error: %+v", c)
	}
	refused.Reply, refused.From, refused.To = mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "name or password is wrong"}, "", ""
	w.ahead += time.Minute
	heard()
	if c := told(); c.Verdict != wire.Bad || !strings.Contains(c.Says, "onjuist wachtwoord") || !strings.Contains(c.Found, "jansen/exchange received this reply 3 times") || !strings.Contains(c.Advice, "relay server password jansen exchange") {
		t.Errorf("his server has a wrong password, and he reads: %+v", c)
	}
	refused.Client.Server = "" // a telephone, while others send
	for _, c := range []struct {
		reply mail.Reply
		want  string
	}{
		{mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "name or password is wrong, from <192.0.2.10>"}, "kan niet verzenden door een onjuist wachtwoord"},
		{mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: "too many wrong passwords, from <192.0.2.10>"}, "kunnen ook andere apparaten op hetzelfde IP-adres niet inloggen"},
	} {
		refused.Reply = c.reply
		w.ahead += time.Minute
		heard()
		if got := told(); got.Verdict != wire.Warn || !strings.Contains(got.Says, c.want) || !strings.Contains(got.Said, "192.0.2.10") || !strings.Contains(got.Advice, "at that IP address") {
			t.Errorf("after %s he reads: %+v", c.reply, got)
		}
	}
	w.ahead = 3 * time.Hour
	if c := told(); c.Verdict != wire.OK || c.Do != "" {
		t.Errorf("hours after the outage he reads: %+v", c)
	}
}

// doubtful is a relay at which suspect servers may write to ten new people.
type doubtful struct{ sending.NopRelay }

func (doubtful) Plan(*directory.Account) relay.Plan { return relay.Plan{SuspectMessages: 10} }

// A suspect server has written to as many new people as it may. No line may say that it can go on.
func TestASuspectServersLimitIsNotDenied(t *testing.T) {
	w := well(t)
	w.setDeps(func(d *Deps) { d.Relay = doubtful{} })
	run(t, w.admin.SetRelayStatus(w.ctx(), "jansen", "-", wire.SetRelayStatus{Status: "suspect", Reason: "it has sent a virus"}))
	run(t, w.apply(func(m *spool.Txn) error {
		for range 20 {
			sent := relay.Submission{Client: relay.Client{Login: "jansen"}, Recipients: 1, AccountDomain: "jansen.example", Plan: doubtful{}.Plan(nil)}
			if _, err := sent.Charge(m.Tx, w.Now(), 100); err != nil {
				return err
			}
		}
		return nil
	}))
	e, err := w.admin.ExplainRelay(w.ctx(), "jansen")
	run(t, err)
	for _, c := range e.Checks {
		if c.Name == "limit" && !strings.Contains(c.Found, "can send to new recipients again after") {
			t.Errorf("%+v", c)
		}
	}
}
