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

// The headers in a spam complaint show whether the message was sent through this server, and by which customer.
func TestAComplaintLeadsToTheCustomerWhoHasSentIt(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount("pietersen", "192.0.2.11")
	at := time.Date(2026, 12, 19, 23, 4, 5, 0, time.UTC)
	var sent []string
	noError(t, fx.apply(func(txn *spool.Txn) error {
		for i := range 3 { // ten seconds apart, to different recipients
			id := txn.NewID()
			sent = append(sent, id.String())
			historyWriter := history.Writer{Tx: txn.Tx, Now: mail.At(at.Add(time.Duration(i)*10*time.Second + 2*time.Second)), CommandID: id}
			if err := historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", Outbound: true, From: "x@jansen.example", To: []mail.Address{mail.Address(fmt.Sprintf("to%d@else.example", i))},
				Client: netip.MustParseAddr("192.0.2.10")}); err != nil {
				return err
			}
		}
		return nil
	}))
	ours := func(i int, to string) string {
		return fmt.Sprintf("from pc ([192.0.2.10])\r\n\tby mx1.provider.example with ESMTP%s;\r\n\t%s", to, at.Add(time.Duration(i)*10*time.Second).Format(time.RFC1123Z))
	}
	theirs := "from mx1.provider.example (mx1.provider.example [192.0.2.25]) by mx.else.example; Sat, 19 Dec 2026 23:04:30 +0000 (UTC)"
	for _, c := range []struct {
		name     string
		received []string
		id, word string
	}{
		{"with its recipient", []string{theirs, ours(0, "\r\n\tfor <to2@else.example>")}, sent[2], "customer jansen sent"},
		{"with its queue ID", []string{theirs, ours(0, " id "+sent[2])}, sent[2], "customer jansen sent"},
		{"with a queue ID from another day", []string{strings.Replace(ours(0, " id "+sent[2]), "19 Dec", "18 Dec", 1)}, "", "an IP address of customer jansen"},
		{"with another client's queue ID", []string{strings.Replace(ours(0, " id "+sent[0]), "2.10", "2.11", 1)}, "", "an IP address of customer pietersen"},
		{"without", []string{theirs, ours(1, "")}, sent[1], "customer jansen sent"},
		{"with another written over it", []string{ours(1, " for <x@y>")}, sent[1], "customer jansen sent"},
		{"sent directly by the customer's server", []string{"from pc ([192.0.2.11]) by mx.else.example; Sat, 19 Dec 2026 23:04:05 +0000"}, "", "an IP address of customer pietersen"},
		{"sent directly by a customer who also uses the relay", []string{strings.Replace(ours(1, ""), "mx1.provider", "mx.else", 1)}, "", "an IP address of customer jansen"},
		{"not ours", []string{theirs}, "", "did not pass through our servers"},
		{"of another day", []string{strings.Replace(ours(0, ""), "19 Dec", "18 Dec", 1)}, "", "an IP address of customer jansen"},
	} {
		got, err := fx.admin.CheckHeader(fx.ctx(), wire.HeaderFields{Summary: []string{}, Received: c.received})
		id := ""
		if got.Message != nil {
			id = got.Message.ID
		}
		if err != nil || got.Result != "absent" || id != c.id || !strings.Contains(got.Means, c.word) {
			t.Errorf("%s: %+v, %v; want %q", c.name, got, err, c.id)
		}
	}
}

// An operator who handles a complaint runs the suggested command verbatim, so it must name an existing server.
func TestACustomersSpamIsStoppedWithOneCommand(t *testing.T) {
	fx := newFixture(t)
	for _, login := range []string{"jansen", "mulder", "smit"} {
		fx.addAccount(login)
	}
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", "192.0.2.10", ""))
	fx.sendOutbound(relay.Client{Login: "jansen", Server: "192.0.2.10"}, "192.0.2.10", 1, 0, time.Minute)
	fx.sendOutbound(relay.Client{Login: "mulder"}, "198.51.100.1", 1, 0, time.Minute)
	fx.sendOutbound(relay.Client{Login: "smit", Server: "scanner"}, "198.51.100.2", 1, 0, time.Minute)
	fx.sendOutbound(relay.Client{Login: "smit", Server: "shop"}, "198.51.100.3", 1, 0, time.Minute)
	at := fx.Now().Add(-time.Minute - time.Second).Std().Format(time.RFC1123Z)
	for client, want := range map[string]string{
		"192.0.2.10":   ": bsmtpd relay server set jansen 192.0.2.10 unsafe --reason REASON",
		"198.51.100.1": ": bsmtpd relay server set mulder - unsafe --reason REASON",
		"198.51.100.2": `: find its name with "bsmtpd relay server list smit", then run bsmtpd relay server set smit SERVER unsafe --reason REASON`,
	} {
		got, err := fx.admin.CheckHeader(fx.ctx(), wire.HeaderFields{Summary: []string{}, Received: []string{"from pc ([" + client + "]) by mx1.provider.example; " + at}})
		if err != nil || !strings.HasSuffix(got.Advice, want) {
			t.Errorf("%s: %+v, %v", client, got, err)
		}
	}
}

// One customer's server spams another customer with forged senders. The filter header and the history name only the
// recipient's account.
func TestAComplaintOfACustomerLeadsToTheCustomerWhoseServerItWas(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount("vos", "192.0.2.12")
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "vos", "192.0.2.12", ""))
	at := time.Date(2026, 12, 19, 23, 4, 5, 0, time.UTC)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		id := txn.NewID()
		historyWriter := history.Writer{Tx: txn.Tx, Now: mail.At(at), CommandID: id}
		return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "win@lucky.example", To: []mail.Address{"info@jansen.example"}, Client: netip.MustParseAddr("192.0.2.12")})
	}))
	received := []string{"from pc ([192.0.2.12]) by mx1.provider.example with ESMTP; " + at.Format(time.RFC1123Z)}
	got, err := fx.admin.CheckHeader(fx.ctx(), wire.HeaderFields{Summary: []string{}, Received: received})
	if err != nil || got.Sender != "vos" || !strings.HasPrefix(got.Means, "customer vos sent this message to customer jansen") || !strings.Contains(got.Advice, "bsmtpd relay server set vos 192.0.2.12 unsafe") {
		t.Errorf("%+v, %v", got, err)
	}
}

// Two customers send from one IP address a second apart. Each message has several recipients, so the Received
// header has no "for" clause.
func TestTheMessageBeforeIsNotBlamed(t *testing.T) {
	fx := newFixture(t)
	at := time.Date(2026, 12, 19, 23, 4, 5, 0, time.UTC)
	for i, login := range []mail.Login{"jansen", "bakker"} {
		fx.addAccount(string(login))
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: mail.At(at.Add(time.Duration(i)*time.Second + 300*time.Millisecond)), CommandID: id}
			return historyWriter.RecordArrival(id, &history.Attempt{Login: login, Outbound: true, From: mail.Address("x@" + string(login) + ".example"), To: []mail.Address{"a@else.example", "b@else.example"},
				Client: netip.MustParseAddr("192.0.2.66")})
		}))
	}
	for i, sender := range []string{"jansen", "bakker"} {
		received := "from pc ([192.0.2.66]) by mx1.provider.example with ESMTP; " + at.Add(time.Duration(i)*time.Second).Format(time.RFC1123Z)
		got, err := fx.admin.CheckHeader(fx.ctx(), wire.HeaderFields{Summary: []string{}, Received: []string{received}})
		if err != nil || string(got.Sender) != sender || !strings.Contains(got.Means, "1 other message arrived from that address within seconds; confirm that the sender is x@"+sender+".example") {
			t.Errorf("%+v, %v; want %s", got, err, sender)
		}
	}
}
