package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// This file sends mail through the features that add something to a stored message.

const (
	relayClient     = "127.0.1.77" // the IP address of jansen's sending server
	remoteAddress   = "els@elsewhere.example"
	forwardAddress  = "sales@jansen.example"
	mirroredAddress = "info@bakker.example"
	filteredAddress = "info@visser.example"
	largeLines      = 22_000 // enough for three chunks, which are staged before the message is stored
)

// enableFeatures configures the relay, forwarding and sendmail, with a smarthost for outbound mail.
func (s *server) enableFeatures(smarthost string) {
	s.Set(harness.Settings{
		"relay.listen": []string{harness.FreeAddr(s.T, s.ip)}, "relay.srs_domain": "provider-mail.example",
		"relay.pickup.dir": filepath.Join(s.T.TempDir(), "pickup"), "mirror.work_factor": 10,
		"delivery.smarthost": smarthost, "delivery.resolver": []string{"127.0.0.1:1"},
	})
}

// features is a cluster with customers for every feature.
type features struct {
	testCluster
	ledger   *ledger
	held     []int // numbers of the messages that the rule holds
	filtered []int // numbers of the quarantined messages
	mirrored []int // numbers of the messages with a MailMirror copy
}

// newFeatures starts nodes of the previous release with additional settings, and calls addFeatures.
func newFeatures(t *testing.T, nodes int, settings harness.Settings) *features {
	l := newLedger()
	sink := l.startSink(t)
	tc := newTestClusterWith(t, nodes, buildPrevious, func(s *server) {
		s.enableFeatures(sink)
		s.Set(settings)
	})
	tc.addCustomer(t, sink)
	return addFeatures(t, tc, l, sink)
}

// addFeatures gives jansen a sending server and a forward. It adds the customers bakker (MailMirror) and visser
// (filter), and a rule that holds invoices.
func addFeatures(t *testing.T, tc testCluster, l *ledger, sink string) *features {
	s := tc[0]
	s.AddAccount(wire.Account{Login: "bakker", Route: sink})
	if _, err := s.API.SetMirror(t.Context(), "bakker.example", wire.SetMirror{Password: password}); err != nil {
		t.Fatal(err)
	}
	s.AddAccount(wire.Account{Login: "visser", Route: sink})
	s.enableFilter(t, "visser")
	s.CLI("relay", "server", "add", "jansen", relayClient)
	s.CLI("forward", "add", forwardAddress, "--to", remoteAddress, "--keep")
	s.CLI("rule", "add", "hold", "--subject", "your invoice", "--reason", "phishing")
	tc.waitApplied(t)
	return &features{testCluster: tc, ledger: l}
}

// sendEveryKind sends one message through each feature of a node, which must accept all of them.
func (f *features) sendEveryKind(t *testing.T, s *server) {
	t.Helper()
	l := f.ledger
	send := func(to, header string, lines int, arrivesFor ...string) int {
		t.Helper()
		number, message := l.newMessage(fromHeader+header, lines)
		s.mustAccept(to, message)
		l.expect(number, arrivesFor...)
		return number
	}
	send(customerAddress, "", largeLines, customerAddress)
	send(forwardAddress, "", 10, forwardAddress, remoteAddress)
	send(rejectedAddress, "", 10, senderAddress)
	send(filteredAddress, "", 10, filteredAddress)
	f.mirrored = append(f.mirrored, send(mirroredAddress, "", 10, mirroredAddress), send(mirroredAddress, "", largeLines, mirroredAddress))
	f.filtered = append(f.filtered, s.sendExecutable(t, l, filteredAddress))
	f.held = append(f.held, send(customerAddress, "Subject: your invoice\r\n", 10))

	number, reply := s.relay(l)
	if !accepted(reply) {
		t.Fatalf("the relay of %s (%s) replied %q", s.Name(), s.build, reply)
	}
	l.expect(number, remoteAddress)
	l.expect(s.sendmail(t, l), customerAddress)
	l.waitArrived(t)
}

// releaseAll releases the held and quarantined mail and resends the MailMirror copies through s. All must arrive.
func (f *features) releaseAll(t *testing.T, s *server) {
	t.Helper()
	l := f.ledger
	if got := s.quarantined(t, "visser"); len(got) != len(f.filtered) {
		t.Errorf("of %d messages the quarantine has %+v", len(f.filtered), got)
	}
	s.CLI("quarantine", "release", "--account", "visser")
	for _, number := range f.filtered {
		l.expect(number, filteredAddress)
	}
	harness.Until(t, "only the held mail is queued", func() bool { return s.Queue("jansen").Messages <= int64(len(f.held)) })
	if got := s.Queue("jansen").Messages; got != int64(len(f.held)) {
		t.Errorf("the rule holds %d of %d messages", got, len(f.held))
	}
	s.CLI("rule", "remove", "1", "--release")
	for _, number := range f.held {
		l.expect(number, customerAddress)
	}
	s.WaitEmpty("bakker")
	count, err := s.API.SendMirror(t.Context(), "bakker.example", wire.SendMirror{Password: password})
	if err != nil || count.Send != int64(len(f.mirrored)) {
		t.Fatalf("of %d copies the mirror resends %+v, %v", len(f.mirrored), count, err)
	}
	for _, number := range f.mirrored {
		l.expect(number, mirroredAddress)
	}
}

// relay submits a message of jansen for remoteAddress, and returns its number and the reply.
func (s *server) relay(l *ledger) (number int, reply string) {
	number, message := l.newMessage("From: anna@jansen.example\r\n", 10)
	return number, submit(s.Addr("relay.listen"), relayClient, "anna@jansen.example", remoteAddress, message)
}

// sendmail writes a message for jansen to the node's pickup directory, and returns its number.
func (s *server) sendmail(t *testing.T, l *ledger) (number int) {
	t.Helper()
	link := filepath.Join(t.TempDir(), "sendmail")
	if err := os.Symlink(s.Program, link); err != nil {
		t.Fatal(err)
	}
	number, message := l.newMessage(fromHeader, 10)
	r := harness.Run(t, strings.ReplaceAll(message, "\r", ""), "env", fmt.Sprint("BSMTPD_RELAY_PICKUP_DIR=", s.Settings["relay.pickup.dir"]), link, "-f", senderAddress, customerAddress)
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	return number
}

// enableFilter enables an account's filter, which then quarantines executables and accepts everything else.
func (s *server) enableFilter(t *testing.T, login mail.Login) {
	t.Helper()
	filtered := true
	_, err := s.API.SetAccount(t.Context(), login, wire.AccountPatch{Filtered: &filtered})
	if err == nil {
		_, err = s.API.SetDomainFilter(t.Context(), mail.Domain(login+".example"), wire.Filters{"spam": "accept", "certain-spam": "accept", "greylist": "off", "recipients": "off"})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// sendExecutable sends a message that the filter quarantines, and returns its number.
func (s *server) sendExecutable(t *testing.T, l *ledger, to string) (number int) {
	t.Helper()
	number, message := l.newMessage(fromHeader+"Content-Type: application/octet-stream; name=setup.exe\r\n", 1)
	s.mustAccept(to, message)
	return number
}

func (s *server) quarantined(t *testing.T, login mail.Login) (all []wire.Quarantined) {
	t.Helper()
	for m, err := range s.API.Quarantine(t.Context(), wire.Filter{Account: login}, client.Page{}) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, m)
	}
	return all
}
