package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/smtp"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

var dkimKey = regexp.MustCompile(`p=[A-Za-z0-9+/=]{44,}`)

// What customers send, and may send, is the same after an upgrade from the first release with the
// relay: their servers, secrets, keys and forwards, what was counted, and the mail that waits.
func TestARelayIsUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, relaying)
	s := newServer(t, 9)
	relay := harness.FreeAddr(t, "127.0.1.9")
	// That release would ask the machine's name servers about the senders of forwarded mail, were their
	// domain not a customer's.
	s.use(relaying)
	s.Set(harness.Settings{"relay.listen": []string{relay}, "delivery.resolver": []string{"127.0.0.1:1"}, "relay.srs_domain": "jansen.example"})
	s.InitCluster()
	s.Start()
	said := func(args ...string) string {
		t.Helper()
		r := s.Try(args...)
		if r.Code != 0 && args[0] != "dkim" { // whose record is nowhere in DNS
			t.Fatalf("%v: exit code %d\n%s", args, r.Code, r.Output())
		}
		return r.Output()
	}
	s.AddAccount(wire.Account{Login: "jansen", Route: "127.0.0.1:1"})
	said("relay", "server", "add", "jansen", "127.0.1.77")
	said("relay", "server", "add", "jansen", "--name", "exchange", "--scram")
	said("relay", "server", "set", "jansen", "exchange", "suspect", "--reason", "it was new")
	said("forward", "add", "info@jansen.example", "--to", "jan@elsewhere.example", "--keep")
	key := dkimKey.FindString(said("dkim", "add", "jansen.example", "--ed25519"))
	for range 3 {
		send(t, relay, "127.0.1.77", "anna@jansen.example", "els@elsewhere.example")
	}

	has := func() string {
		var all []string
		for _, what := range []string{"relay server list jansen", "relay limits jansen", "forward list jansen",
			"queue show out/elsewhere.example"} {
			all = append(all, "$ "+what, said(append(strings.Fields(what), "-o", "json")...))
		}
		for m, err := range s.API.Messages(t.Context(), wire.Filter{Queue: "out/elsewhere.example"}, client.Page{}) {
			if err != nil {
				t.Fatal(err)
			}
			var text bytes.Buffer
			if err := s.API.Body(t.Context(), &text, m.QueueID, false); err != nil {
				t.Fatal(err)
			}
			all = append(all, fmt.Sprintf("%+v", m), text.String())
		}
		return strings.Join(all, "\n")
	}
	before := has()
	wantWords(t, before, "127.0.1.77", "exchange", "suspect", "jan@elsewhere.example", "els@elsewhere.example")
	s.Kill()
	s.use(this)
	s.Start()
	if after := has(); after != before {
		t.Errorf("before the upgrade:\n%s\nand after it:\n%s", before, after)
	}
	if key == "" { // that release would ask the machine's name servers about it
		t.Error("no key was made")
	}
	wantWords(t, said("dkim", "show", "jansen.example"), key)
	send(t, relay, "127.0.1.77", "anna@jansen.example", "els@elsewhere.example")
	s.Stop()
	s.sound(t, this)
}

// Who leaves gets a last bill, once all nodes know how to keep his usage. Before that it goes with him
// on all of them: the older node must not stop, nor have other rows than the rest.
func TestALastBillWaitsForAllNodes(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, relaying)
	f := newFleet(t, 2, relaying)
	relay := harness.FreeAddr(t, "127.0.1.10")
	f[1].Args = []string{"--set", "relay.listen=" + relay, "--set", "delivery.resolver=127.0.0.1:1"}
	f.upgrade(t, f[1], this)
	leaves := func(login mail.Login) {
		t.Helper()
		s := f[1]
		if _, err := s.API.AddAccount(t.Context(), wire.Account{Login: login, Route: "127.0.0.1:1"}); err != nil {
			t.Fatal(err)
		}
		s.CLI("relay", "server", "add", string(login), "127.0.1.77")
		send(t, relay, "127.0.1.77", "anna@elsewhere.example", "els@elsewhere.example")
		if err := s.API.RemoveAccount(t.Context(), login); err != nil {
			t.Fatal(err)
		}
	}
	billed := func(s *server) (logins string) {
		t.Helper()
		month := time.Now().UTC().Format("2006-01")
		for u, err := range s.API.Usage(t.Context(), wire.UsageFilter{To: month}) {
			if err != nil {
				t.Fatal(err)
			}
			logins += fmt.Sprintf("%s %d ", u.Account, u.MessagesOut)
		}
		return logins
	}
	leaves("early")
	f.transfer(t, f[0]) // the older one
	f.transfer(t, f[1])
	if got := billed(f[1]); got != "" {
		t.Errorf("while a node did not know that usage stays, it stayed: %s", got)
	}
	f.upgrade(t, f[0], this)
	harness.Retry(t, "all know it", func() error { // the last to come may not have said yet what it knows
		leaves("late")
		if billed(f[1]) == "" {
			return errors.New("usage goes with its account")
		}
		return nil
	})
	for _, s := range f {
		if got := billed(s); got != "late 1 " {
			t.Errorf("on %s there are bills for %q", s.Name(), got)
		}
	}
	for _, s := range f {
		s.Stop()
		s.sound(t, this)
	}
}

// send hands a message to a server from an address of this machine.
func send(t *testing.T, server, from, sender, to string) {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	conn, err := d.DialContext(ctx, "tcp", server)
	if err != nil {
		t.Fatal(err)
	}
	c, err := smtp.NewClient(conn, "relay")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Mail(sender); err != nil {
		t.Fatal(err)
	}
	if err := c.Rcpt(to); err != nil {
		t.Fatal(err)
	}
	w, err := c.Data()
	if err != nil {
		t.Fatal(err)
	}
	w.Write([]byte("From: " + sender + "\r\nSubject: harbour trip\r\n\r\nThe ferry leaves on Friday.\r\n"))
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}
