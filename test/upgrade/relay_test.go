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

// An upgrade from the first release with the relay preserves all relay data: customers' servers, secrets, DKIM
// keys, forwards, usage counters and queued outbound mail.
func TestARelayIsUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binaryFor(t, buildFirstRelay)
	s := newServer(t, 9)
	relay := harness.FreeAddr(t, "127.0.1.9")
	// Use a customer's domain for SRS. Otherwise that release would query the host's DNS servers about the senders
	// of forwarded mail.
	s.useBuild(buildFirstRelay)
	s.Set(harness.Settings{"relay.listen": []string{relay}, "delivery.resolver": []string{"127.0.0.1:1"}, "relay.srs_domain": "jansen.example"})
	s.InitCluster()
	s.Start()
	cli := func(args ...string) string {
		t.Helper()
		r := s.Try(args...)
		if r.Code != 0 && args[0] != "dkim" { // the dkim commands fail because the record is not in DNS
			t.Fatalf("%v: exit code %d\n%s", args, r.Code, r.Output())
		}
		return r.Output()
	}
	s.AddAccount(wire.Account{Login: "jansen", Route: "127.0.0.1:1"})
	cli("relay", "server", "add", "jansen", "127.0.1.77")
	cli("relay", "server", "add", "jansen", "--name", "exchange", "--scram")
	cli("relay", "server", "set", "jansen", "exchange", "suspect", "--reason", "it was new")
	cli("forward", "add", "info@jansen.example", "--to", "jan@elsewhere.example", "--keep")
	key := dkimKey.FindString(cli("dkim", "add", "jansen.example", "--ed25519"))
	for range 3 {
		sendFrom(t, relay, "127.0.1.77", "anna@jansen.example", "els@elsewhere.example")
	}

	dumpState := func() string {
		var all []string
		for _, command := range []string{"relay server list jansen", "relay limits jansen", "forward list jansen",
			"queue show out/elsewhere.example"} {
			all = append(all, "$ "+command, cli(append(strings.Fields(command), "-o", "json")...))
		}
		for m, err := range s.API.Messages(t.Context(), wire.Filter{Queue: "out/elsewhere.example"}, client.Page{}) {
			if err != nil {
				t.Fatal(err)
			}
			var body bytes.Buffer
			if err := s.API.Body(t.Context(), &body, m.QueueID, false); err != nil {
				t.Fatal(err)
			}
			all = append(all, fmt.Sprintf("%+v", m), body.String())
		}
		return strings.Join(all, "\n")
	}
	before := dumpState()
	expectContains(t, before, "127.0.1.77", "exchange", "suspect", "jan@elsewhere.example", "els@elsewhere.example")
	s.Kill()
	s.useBuild(buildCurrent)
	s.Start()
	if after := dumpState(); after != before {
		t.Errorf("before the upgrade:\n%s\nand after it:\n%s", before, after)
	}
	if key == "" { // checked only now, because the old build would query the host's DNS servers
		t.Error("no key was made")
	}
	expectContains(t, cli("dkim", "show", "jansen.example"), key)
	sendFrom(t, relay, "127.0.1.77", "anna@jansen.example", "els@elsewhere.example")
	s.Stop()
	s.verifyDataDir(t, buildCurrent)
}

// A removed account's usage is retained for a final bill, but only once all nodes support that. Until then every
// node deletes it with the account, so that a node at the older protocol version neither stops nor diverges.
func TestUsageRetentionRequiresAllNodesUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binaryFor(t, buildFirstRelay)
	tc := newTestCluster(t, 2, buildFirstRelay)
	relay := harness.FreeAddr(t, "127.0.1.10")
	tc[1].Args = []string{"--set", "relay.listen=" + relay, "--set", "delivery.resolver=127.0.0.1:1"}
	tc.upgrade(t, tc[1], buildCurrent)
	sendAndRemove := func(login mail.Login) {
		t.Helper()
		s := tc[1]
		if _, err := s.API.AddAccount(t.Context(), wire.Account{Login: login, Route: "127.0.0.1:1"}); err != nil {
			t.Fatal(err)
		}
		s.CLI("relay", "server", "add", string(login), "127.0.1.77")
		sendFrom(t, relay, "127.0.1.77", "anna@elsewhere.example", "els@elsewhere.example")
		if err := s.API.RemoveAccount(t.Context(), login); err != nil {
			t.Fatal(err)
		}
	}
	usageReport := func(s *server) (logins string) {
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
	sendAndRemove("early")
	tc.transferLeadership(t, tc[0]) // the node with the older build
	tc.transferLeadership(t, tc[1])
	if got := usageReport(tc[1]); got != "" {
		t.Errorf("while a node did not know that usage stays, it stayed: %s", got)
	}
	tc.upgrade(t, tc[0], buildCurrent)
	harness.Retry(t, "all know it", func() error { // the last node may not have announced its protocol version yet
		sendAndRemove("late")
		if usageReport(tc[1]) == "" {
			return errors.New("usage goes with its account")
		}
		return nil
	})
	for _, s := range tc {
		if got := usageReport(s); got != "late 1 " {
			t.Errorf("on %s there are bills for %q", s.Name(), got)
		}
	}
	for _, s := range tc {
		s.Stop()
		s.verifyDataDir(t, buildCurrent)
	}
}

// sendFrom sends a message to a server from the given local IP address.
func sendFrom(t *testing.T, server, localIP, sender, to string) {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(localIP)}}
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
