package api

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// sendOutbound records n outbound messages with two recipients each, the given time ago. In the first bounced
// messages, one recipient bounces.
func (fx *fixture) sendOutbound(c relay.Client, from string, n, bounced int, ago time.Duration) {
	fx.t.Helper()
	err := fx.apply(func(txn *spool.Txn) error {
		now := fx.Now().Add(-ago)
		for i := range n {
			sent := relay.Submission{Client: c, Recipients: 2, AccountDomain: "x.example", BurstPolicy: relay.BurstPolicy{MinRecipients: 250, Multiplier: 5}}
			if _, err := sent.Charge(txn.Tx, now, 100); err != nil {
				return err
			}
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: now, CommandID: id}
			a := history.Attempt{Login: c.Login, From: "news@x.example", To: []mail.Address{"a@else.example", "b@else.example"}, Client: netip.MustParseAddr(from), Size: 100, Outbound: true}
			if err := historyWriter.RecordArrival(id, &a); err != nil {
				return err
			}
			if i < bounced {
				if err := historyWriter.RecordEvent(c.Login, id, history.Event{Kind: history.Bounced, To: a.To[:1], Text: "550 spam"}); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		fx.t.Fatal(err)
	}
}

// A compromised server ranks first, although another customer usually sends more.
func TestUnusuallyActiveSenderRanksFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newSimulatedFixture(t)
		for _, login := range []string{"jansen", "pietersen", "smit"} {
			fx.addAccount(login)
		}
		for login, server := range map[mail.Login]string{"jansen": "192.0.2.10", "pietersen": "192.0.2.11"} {
			noError(t, fx.admin.PutRelayServer(fx.ctx(), login, server, ""))
		}
		jansen, pietersen := relay.Client{Login: "jansen", Server: "192.0.2.10"}, relay.Client{Login: "pietersen", Server: "192.0.2.11"}
		fx.sendOutbound(jansen, "192.0.2.10", 2, 0, 8*24*time.Hour)
		fx.sendOutbound(pietersen, "192.0.2.11", 9, 0, 8*24*time.Hour)
		fx.sendOutbound(jansen, "192.0.2.10", 40, 30, 5*time.Minute)
		fx.sendOutbound(pietersen, "192.0.2.11", 8, 0, 4*time.Minute)
		fx.sendOutbound(relay.Client{Login: "smit", Server: "scanner"}, "198.51.100.1", 1, 0, 3*time.Minute)
		noError(t, fx.apply(func(txn *spool.Txn) error { // attempts over the limit are aggregated by network
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
			return historyWriter.RecordRefusals(txn.NewID(), history.RecordRefusals{Attempts: []history.Attempt{
				{Login: "jansen", Outbound: true, Client: netip.MustParseAddr("192.0.2.0"), PrefixBits: 24, Count: 500, Verdict: history.Defer, Reason: "too many"}}})
		}))
		all, err := fx.admin.RelaySenders(fx.ctx(), time.Time{}, 0)
		if err != nil {
			t.Fatal(err)
		}
		const want = "jansen [192.0.2.10] 40 messages to 80, usually 4, 500 refused, 30 returned; " +
			"pietersen [192.0.2.11] 8 messages to 16, usually 18, 0 refused, 0 returned; " +
			"smit [scanner] 1 messages to 2, usually 0, 0 refused, 0 returned"
		if got := formatSenders(all); got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
		if all, err = fx.admin.RelaySenders(fx.ctx(), time.Now().Add(-270*time.Second), 1); err != nil || !strings.HasPrefix(formatSenders(all), "pietersen [192.0.2.11] 8 messages") || all.Left != 2 {
			t.Errorf("since four minutes: %s and %d more, %v", formatSenders(all), all.Left, err)
		}
	})
}

// Spam to other customers is not outbound mail, but must still be counted.
func TestMailToOtherCustomersCountsForItsSender(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", "192.0.2.10", ""))
	fx.sendOutbound(relay.Client{Login: "jansen", Server: "192.0.2.10"}, "192.0.2.10", 2, 0, time.Minute)
	for i, client := range []string{"192.0.2.10", "192.0.2.10", "198.51.100.9"} { // the last is an external sender
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
			return historyWriter.RecordArrival(id, &history.Attempt{Login: "smit", From: "x@jansen.example", To: []mail.Address{mail.Address(fmt.Sprintf("to%d@smit.example", i))}, Client: netip.MustParseAddr(client)})
		}))
	}
	all, err := fx.admin.RelaySenders(fx.ctx(), time.Time{}, 0)
	if got := formatSenders(all); err != nil || len(all.Senders) != 1 || !strings.HasPrefix(got, "jansen [192.0.2.10] 4 messages to 6,") {
		t.Errorf("%s, %v", got, err)
	}
}

// Neither a client that keeps retrying a mistyped domain nor an already blocked server may outrank an active
// spammer.
func TestRejectionsDoNotRaiseASendersRank(t *testing.T) {
	fx := newFixture(t)
	at := map[string]string{"mulder": "192.0.2.10", "jansen": "192.0.2.11", "smit": "192.0.2.12", "visser": "192.0.2.13"}
	for login, server := range at {
		fx.addAccount(login)
		noError(t, fx.admin.PutRelayServer(fx.ctx(), mail.Login(login), server, ""))
	}
	for login, n := range map[string]int{"mulder": 17, "jansen": 79, "smit": 5} {
		fx.sendOutbound(relay.Client{Login: mail.Login(login), Server: at[login]}, at[login], n, 0, time.Minute)
	}
	refused := func(login string, times int64) {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
			return historyWriter.RecordRefusals(txn.NewID(), history.RecordRefusals{Attempts: []history.Attempt{{Login: mail.Login(login), Outbound: true, Client: netip.MustParseAddr(at[login]), Count: times, Verdict: history.Reject}}})
		}))
	}
	refused("mulder", 927)
	refused("visser", 2000)
	noError(t, fx.admin.SetRelayStatus(fx.ctx(), "visser", at["visser"], wire.SetRelayStatus{Status: "unsafe"}))
	order := func() (out []string) {
		all, err := fx.admin.RelaySenders(fx.ctx(), time.Time{}, 0)
		noError(t, err)
		for _, s := range all.Senders {
			out = append(out, string(s.Account))
		}
		return out
	}
	if got := fmt.Sprint(order()); got != "[jansen mulder smit visser]" {
		t.Error(got)
	}
	noError(t, fx.admin.SetRelayStatus(fx.ctx(), "smit", at["smit"], wire.SetRelayStatus{Status: "suspect"}))
	if got := fmt.Sprint(order()); got != "[smit jansen mulder visser]" {
		t.Errorf("with a suspect: %s", got)
	}
}

// A blocked server has only rejections. It stays in the list, with the status unsafe.
func TestAServerThatWasStoppedIsNotSafe(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", "192.0.2.10", ""))
	noError(t, fx.admin.SetRelayStatus(fx.ctx(), "jansen", "192.0.2.10", wire.SetRelayStatus{Status: "unsafe"}))
	noError(t, fx.apply(func(txn *spool.Txn) error {
		historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
		return historyWriter.RecordRefusals(txn.NewID(), history.RecordRefusals{Attempts: []history.Attempt{{Login: "jansen", Outbound: true, Client: netip.MustParseAddr("192.0.2.10"), Verdict: history.Reject}}})
	}))
	all, err := fx.admin.RelaySenders(fx.ctx(), time.Time{}, 0)
	if err != nil || len(all.Senders) != 1 || all.Senders[0].Status != "unsafe" || all.Senders[0].Refused != 1 {
		t.Errorf("%+v, %v", all, err)
	}
}

func formatSenders(all wire.RelaySenders) string {
	var out []string
	for _, s := range all.Senders {
		out = append(out, fmt.Sprintf("%s %v %d messages to %d, usually %d, %d refused, %d returned", s.Account, s.Servers, s.Messages, s.Recipients, s.Usual, s.Refused, s.Returned))
	}
	return strings.Join(out, "; ")
}
