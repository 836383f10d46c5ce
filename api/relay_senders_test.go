package api

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// sendsOut lets a customer's server send messages to two recipients each, some time ago. Others refuse
// the first of them, as far as returned says.
func (w *town) sendsOut(c relay.Client, from string, n, returned int, ago time.Duration) {
	w.t.Helper()
	err := w.apply(func(m *spool.Txn) error {
		now := w.Now().Add(-ago)
		for i := range n {
			sent := relay.Submission{Client: c, Recipients: 2, AccountDomain: "x.example", BurstPolicy: relay.BurstPolicy{MinRecipients: 250, Multiplier: 5}}
			if _, err := sent.Charge(m.Tx, now, 100); err != nil {
				return err
			}
			id := m.NewID()
			past := history.Writer{Tx: m.Tx, Now: now, CommandID: id}
			a := history.Attempt{Login: c.Login, From: "news@x.example", To: []mail.Address{"a@else.example", "b@else.example"}, Client: netip.MustParseAddr(from), Size: 100, Outbound: true}
			if err := past.RecordArrival(id, &a); err != nil {
				return err
			}
			if i < returned {
				if err := past.RecordEvent(c.Login, id, history.Event{Kind: history.Bounced, To: a.To[:1], Text: "550 spam"}); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

// On Saturday night the customer whose server has been taken over stands first, though another always
// sends more than he did.
func TestWhoSendsTooMuchNow(t *testing.T) {
	w := newTown(t)
	for _, login := range []string{"jansen", "pietersen", "smit"} {
		w.account(login)
	}
	for login, server := range map[mail.Login]string{"jansen": "192.0.2.10", "pietersen": "192.0.2.11"} {
		run(t, w.admin.PutRelayServer(w.ctx(), login, server, ""))
	}
	jansen, pietersen := relay.Client{Login: "jansen", Server: "192.0.2.10"}, relay.Client{Login: "pietersen", Server: "192.0.2.11"}
	w.sendsOut(jansen, "192.0.2.10", 2, 0, 8*24*time.Hour)
	w.sendsOut(pietersen, "192.0.2.11", 9, 0, 8*24*time.Hour)
	w.sendsOut(jansen, "192.0.2.10", 40, 30, 5*time.Minute)
	w.sendsOut(pietersen, "192.0.2.11", 8, 0, 4*time.Minute)
	w.sendsOut(relay.Client{Login: "smit", Server: "scanner"}, "198.51.100.1", 1, 0, 3*time.Minute)
	run(t, w.apply(func(m *spool.Txn) error { // what was over the limit is told of a network
		past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: m.NewID()}
		return past.RecordRefusals(m.NewID(), history.RecordRefusals{Attempts: []history.Attempt{
			{Login: "jansen", Outbound: true, Client: netip.MustParseAddr("192.0.2.0"), PrefixBits: 24, Count: 500, Verdict: history.Defer, Reason: "too many"}}})
	}))
	all, err := w.admin.RelaySenders(w.ctx(), time.Time{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	const want = "jansen [192.0.2.10] 40 messages to 80, usually 4, 500 refused, 30 returned; " +
		"pietersen [192.0.2.11] 8 messages to 16, usually 18, 0 refused, 0 returned; " +
		"smit [scanner] 1 messages to 2, usually 0, 0 refused, 0 returned"
	if got := ranked(all); got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
	if all, err = w.admin.RelaySenders(w.ctx(), time.Now().Add(-270*time.Second), 1); err != nil || !strings.HasPrefix(ranked(all), "pietersen [192.0.2.11] 8 messages") || all.Left != 2 {
		t.Errorf("since four minutes: %s and %d more, %v", ranked(all), all.Left, err)
	}
}

// Spam to other customers here never leaves for the world, and is spam all the same.
func TestWhoWritesToOtherCustomersIsCounted(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("smit")
	run(t, w.admin.PutRelayServer(w.ctx(), "jansen", "192.0.2.10", ""))
	w.sendsOut(relay.Client{Login: "jansen", Server: "192.0.2.10"}, "192.0.2.10", 2, 0, time.Minute)
	for i, client := range []string{"192.0.2.10", "192.0.2.10", "198.51.100.9"} { // the last one is of the world
		run(t, w.apply(func(m *spool.Txn) error {
			id := m.NewID()
			past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: id}
			return past.RecordArrival(id, &history.Attempt{Login: "smit", From: "x@jansen.example", To: []mail.Address{mail.Address(fmt.Sprintf("to%d@smit.example", i))}, Client: netip.MustParseAddr(client)})
		}))
	}
	all, err := w.admin.RelaySenders(w.ctx(), time.Time{}, 0)
	if got := ranked(all); err != nil || len(all.Senders) != 1 || !strings.HasPrefix(got, "jansen [192.0.2.10] 4 messages to 6,") {
		t.Errorf("%s, %v", got, err)
	}
}

// A program that tries a mistyped domain all night harms nobody, and who was stopped long ago is no news:
// neither hides the spammer.
func TestRefusalsDoNotAccuse(t *testing.T) {
	w := newTown(t)
	at := map[string]string{"mulder": "192.0.2.10", "jansen": "192.0.2.11", "smit": "192.0.2.12", "visser": "192.0.2.13"}
	for login, server := range at {
		w.account(login)
		run(t, w.admin.PutRelayServer(w.ctx(), mail.Login(login), server, ""))
	}
	for login, n := range map[string]int{"mulder": 17, "jansen": 79, "smit": 5} {
		w.sendsOut(relay.Client{Login: mail.Login(login), Server: at[login]}, at[login], n, 0, time.Minute)
	}
	refused := func(login string, times int64) {
		run(t, w.apply(func(m *spool.Txn) error {
			past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: m.NewID()}
			return past.RecordRefusals(m.NewID(), history.RecordRefusals{Attempts: []history.Attempt{{Login: mail.Login(login), Outbound: true, Client: netip.MustParseAddr(at[login]), Count: times, Verdict: history.Reject}}})
		}))
	}
	refused("mulder", 927)
	refused("visser", 2000)
	run(t, w.admin.SetRelayStatus(w.ctx(), "visser", at["visser"], wire.SetRelayStatus{Status: "unsafe"}))
	order := func() (out []string) {
		all, err := w.admin.RelaySenders(w.ctx(), time.Time{}, 0)
		run(t, err)
		for _, s := range all.Senders {
			out = append(out, string(s.Account))
		}
		return out
	}
	if got := fmt.Sprint(order()); got != "[jansen mulder smit visser]" {
		t.Error(got)
	}
	run(t, w.admin.SetRelayStatus(w.ctx(), "smit", at["smit"], wire.SetRelayStatus{Status: "suspect"}))
	if got := fmt.Sprint(order()); got != "[smit jansen mulder visser]" {
		t.Errorf("with a suspect: %s", got)
	}
}

// Of a server that was stopped all is refused: it stays in the list, and is not called safe.
func TestAServerThatWasStoppedIsNotSafe(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	run(t, w.admin.PutRelayServer(w.ctx(), "jansen", "192.0.2.10", ""))
	run(t, w.admin.SetRelayStatus(w.ctx(), "jansen", "192.0.2.10", wire.SetRelayStatus{Status: "unsafe"}))
	run(t, w.apply(func(m *spool.Txn) error {
		past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: m.NewID()}
		return past.RecordRefusals(m.NewID(), history.RecordRefusals{Attempts: []history.Attempt{{Login: "jansen", Outbound: true, Client: netip.MustParseAddr("192.0.2.10"), Verdict: history.Reject}}})
	}))
	all, err := w.admin.RelaySenders(w.ctx(), time.Time{}, 0)
	if err != nil || len(all.Senders) != 1 || all.Senders[0].Status != "unsafe" || all.Senders[0].Refused != 1 {
		t.Errorf("%+v, %v", all, err)
	}
}

func ranked(all wire.RelaySenders) string {
	var out []string
	for _, s := range all.Senders {
		out = append(out, fmt.Sprintf("%s %v %d messages to %d, usually %d, %d refused, %d returned", s.Account, s.Servers, s.Messages, s.Recipients, s.Usual, s.Refused, s.Returned))
	}
	return strings.Join(out, "; ")
}
