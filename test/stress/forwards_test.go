package stress

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// forwardSettings starts a resolver that authenticates no sender, and a smarthost that rejects the user nobody. It
// returns the settings that use them.
func forwardSettings(t testing.TB) harness.Settings {
	t.Helper()
	resolver, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(new(harness.DNSServer).Serve(resolver))
	smarthost, err := net.Listen("tcp", harness.FreeAddr(t, "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { smarthost.Close() })
	sink := harness.SMTPSink{RejectRcpt: func(to string) string {
		if strings.Contains(to, "<nobody@") {
			return "550 5.1.1 user unknown"
		}
		return "" // mail bounces only if the smarthost accepts a probe for postmaster
	}}
	go func() {
		for {
			conn, err := smarthost.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				sink.Serve(conn)
			}()
		}
	}()
	return harness.Settings{"delivery.resolver": []string{resolver.LocalAddr().String()}, "delivery.smarthost": smarthost.Addr().String()}
}

// forwarder is a customer who forwards one address to another customer, and one to a remote address that rejects it.
type forwarder struct {
	server  *server
	ledger  *harness.Ledger
	login   string
	failing string // the address whose mail is returned
}

// newForwarder adds a forwarder as customer number i. The server needs forwardSettings.
func newForwarder(s *server, l *harness.Ledger, i int) *forwarder {
	login := fmt.Sprintf("c%d", i)
	f := &forwarder{server: s, ledger: l, login: login, failing: "sales@" + login + ".example"}
	s.AddAccount(wire.Account{Login: mail.Login(login), Route: "127.0.0.1:1"})
	s.CLI("forward", "add", f.failing, "--to", "nobody@home.example")
	working := "info@" + login + ".example"
	s.CLI("forward", "add", working, "--to", "forwarded@c0.example")
	l.AddForward(working, "forwarded@c0.example")
	return f
}

// drain is like server.drain, but also waits for the returned mail and collects it.
func (f *forwarder) drain() {
	step := func() {
		f.server.RetryQueues()
		f.collect()
	}
	harness.Drain(f.server.T, step, f.server.Server)
	harness.Until(f.server.T, "all undeliverable forwarded mail is returned", func() bool { // a pending return is in no queue
		f.collect()
		return !f.ledger.IsMissingMail(f.failing)
	})
}

// collect records the returned messages in the ledger, and empties the mailbox.
func (f *forwarder) collect() {
	t, api := f.server.T, f.server.API
	remove := wire.Action{Action: "remove", Reason: "collected"}
	for row, err := range api.Messages(t.Context(), wire.Filter{Queue: "mailbox/" + f.login}, client.Page{}) {
		if err != nil {
			t.Fatal(err)
		}
		remove.IDs = append(remove.IDs, row.QueueID)
		if row.Sender == "MAILER-DAEMON" { // the report about a returned message
			continue
		}
		var body bytes.Buffer
		if err := api.Body(t.Context(), &body, row.QueueID, false); err != nil {
			t.Fatal(err)
		}
		f.ledger.RecordDelivery([]string{f.failing}, body.Bytes(), &harness.CustomerConn{})
	}
	if len(remove.IDs) == 0 {
		return
	}
	for _, state := range []string{wire.StateQueued, wire.StateMailbox} { // the postmaster's copy of a report is queued
		remove.Filter = &wire.Filter{State: state}
		if _, err := api.Act(t.Context(), remove, nil); err != nil {
			t.Fatal(err)
		}
	}
}
