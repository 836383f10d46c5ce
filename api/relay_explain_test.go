package api

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Customers quote the Message-ID from their mail client. The queue ID appears only in this server's listings.
func TestAMessageIsExplainedByEitherID(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	var out spool.EnqueueResult
	sent := func(id string) {
		text := "From: info@jansen.example\r\nMessage-ID: " + id + "\r\n\r\nhello"
		noError(t, fx.apply(func(txn *spool.Txn) (err error) {
			out, err = txn.EnqueueFiltered(spool.EnqueueFiltered{Copies: []spool.Copy{{Sender: &spool.Sender{Login: "jansen"}}},
				Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "info@jansen.example"}, Size: int64(len(text)),
					Targets: []spool.Target{{Queue: "out/else.example", To: []mail.Recipient{{Address: "a@else.example"}}}}}}, []byte(text))
			return err
		}))
	}
	sent("<4710@jansen.example>") // at the customer's own domain
	sent("<4711@mail.jansen.example>")
	for _, query := range []string{out.ID.String(), "<4710@jansen.example>", "<4711@mail.jansen.example>", "4711@mail.jansen.example"} {
		e, err := fx.admin.ExplainRelay(fx.ctx(), query)
		if err != nil || e.Account != "jansen" || len(e.Checks) == 0 || e.Checks[0].Name != "message" {
			t.Errorf("%s: %+v, %v", query, e, err)
		}
	}
	// The destination is unreachable, so the message was never tried. Rejections of other messages must not be
	// attributed to it.
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := relay.RecordAbuse{Rejections: []relay.RejectionCount{{Client: relay.Client{Login: "jansen", Server: "exchange"}, From: "piet@jansen.example", Count: 1,
			Reply: mail.Reply{Code: 554, Status: mail.Status{5, 7, 1}, Text: "this is spam"}}}}.Apply(txn.Tx, txn.Now, func(mail.Login) (bool, error) { return true, nil })
		return err
	}))
	fx.clockOffset = time.Hour
	for range 2 {
		fx.failAttempt("out/else.example", "connection timed out", 0)
	}
	e, err := fx.admin.ExplainRelay(fx.ctx(), out.ID.String())
	noError(t, err)
	if !strings.Contains(e.Summary, "(2 attempts): connection timed out") || strings.Contains(fmt.Sprint(e), "this is spam") {
		t.Errorf("of this message: %+v", e)
	}
	if e, err = fx.admin.ExplainRelay(fx.ctx(), "jansen"); err != nil || !strings.Contains(e.Summary, "this is spam") {
		t.Errorf("of the account: %+v, %v", e, err)
	}
	// A suspension by an operator must not be blamed on the remote server.
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return spool.Suspend{Scope: "out/else.example", By: "op", Reason: "a loop"}.Apply(txn)
	}))
	for _, query := range []string{out.ID.String(), "jansen"} {
		e, err := fx.admin.ExplainRelay(fx.ctx(), query)
		if err != nil || !strings.Contains(fmt.Sprint(e.Checks), "op paused delivery to this destination ") || !strings.Contains(fmt.Sprint(e.Checks), "bsmtpd delivery resume out/else.example") {
			t.Errorf("%s, while we have stopped it: %+v, %v", query, e, err)
		}
	}
	if _, err := fx.admin.ExplainRelay(fx.ctx(), "4712@mail.else.example"); err == nil || !strings.Contains(err.Error(), "or a queued outbound message") {
		t.Errorf("unknown message: %v", err)
	}
}

// A customer's registered server uses the MX listener on port 25 as its smarthost.
func TestExplainReportsAServerThatRelaysViaTheMX(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10", "192.0.2.11")
	refused := func(client string) string {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
			return historyWriter.RecordRefusals(txn.NewID(), history.RecordRefusals{Attempts: []history.Attempt{{From: "info@jansen.example", To: []mail.Address{"anna@world.example"}, Client: netip.MustParseAddr(client),
				Verdict: history.Reject, Reply: "554 5.7.1 <anna@world.example>: relay access denied"}}})
		}))
		e, err := fx.admin.ExplainRelay(fx.ctx(), "jansen")
		noError(t, err)
		return e.Summary
	}
	if got := refused("192.0.2.11"); !strings.Contains(got, "192.0.2.11") || !strings.Contains(got, "bsmtpd relay server add jansen 192.0.2.11") {
		t.Errorf("unregistered customer IP address: %s", got)
	}
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", "192.0.2.10", ""))
	if got := refused("198.51.100.7"); strings.Contains(got, "relay access denied") { // an external sender forges the customer's address
		t.Errorf("external sender: %s", got)
	}
	if e, err := fx.admin.ExplainRelay(fx.ctx(), "192.0.2.11"); err != nil || e.Account != "jansen" {
		t.Errorf("lookup by unregistered customer IP address: %+v, %v", e, err)
	}
	if got := refused("192.0.2.10"); !strings.Contains(got, "relay access denied") || !strings.Contains(got, "usually 587") {
		t.Errorf("registered server: %s", got)
	}
}

func TestMailboxUsersAndSendAsAreExplained(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{
			{Account: directory.Account{Login: "anna", Owner: "jansen", Quota: 1 << 20, MailAddresses: []mail.Address{"anna@jansen.example"}, SendAs: []string{"info@jansen.example"}}},
			{Account: directory.Account{Login: "billing", SendAs: []string{"jansen.example", "typo.example"}}},
		}}.Apply(txn.Tx, txn.Now)
		if err == nil {
			_, err = relay.SetStatus{Client: relay.Client{Login: "anna"}, Status: relay.Unsafe, By: "op"}.Apply(txn.Tx, txn.Now)
		}
		return err
	}))
	for _, c := range [][2]string{
		{"anna@jansen.example", "the user may send as anna@jansen.example, info@jansen.example"},
		{"jansen", "bsmtpd relay server set anna - safe"},
		{"billing", "allows the account to send as @jansen.example;"},
		{"billing", "send as @typo.example has no effect"},
	} {
		if e, err := fx.admin.ExplainRelay(fx.ctx(), c[0]); err != nil || !strings.Contains(fmt.Sprint(e), c[1]) {
			t.Errorf("%s lacks %q: %+v, %v", c[0], c[1], e, err)
		}
	}
}
