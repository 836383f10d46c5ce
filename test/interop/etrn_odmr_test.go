package interop

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// fetchmail runs fetchmail once with the given rc file contents, as a customer's cron job would.
func (s *server) fetchmail(rc string) harness.Result {
	s.t.Helper()
	dir := s.t.TempDir()
	file := filepath.Join(dir, "fetchmailrc")
	if err := os.WriteFile(file, []byte(rc), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return harness.Run(s.t, "", harness.Need(s.t, "fetchmail", "fetchmail"), "-v", "--nosyslog", "-f", file, "--pidfile", filepath.Join(dir, "pid"))
}

// portOf returns the port of a HOST:PORT address.
func portOf(t *testing.T, addr string) string {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// The customer's server was down at the last attempt. ETRN triggers delivery before the next scheduled retry
// (guarantee B19).
func TestFetchmailAsksForMailByETRN(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"relay.listen": []string{"localhost:0"}})
	customerAddr := harness.FreeAddr(t, "127.0.0.1")
	s.addCustomer("jansen", customerAddr, "--address", "127.0.0.1")
	s.CLI("domain", "add", "jansen-shop.example", "--account", "jansen")
	s.addCustomer("piet", "127.0.0.1:1")
	expectQueued(t, s.send(newMessage("an order", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)

	dest := newSinkAt(t, customerAddr)
	etrn := func(listenKey, domains string, code int, wantReply string) {
		r := s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ETRN service %s fetchdomains %s\n", portOf(t, s.Addr(listenKey)), domains))
		if r.Code != code || !strings.Contains(r.Output(), "ETRN< "+wantReply) {
			t.Errorf("by %s for %s fetchmail ends with %d:\n%s%s", listenKey, domains, r.Code, r.Stdout, r.Stderr)
		}
	}
	etrn("smtpd.listen", "jansen-shop.example jansen.example", 0, "253 1 pending messages for jansen started")
	if got := dest.next(); !strings.Contains(string(got.Body), "Subject: an order\r\n") {
		t.Errorf("got %q", got.Body)
	}
	s.WaitEmpty("jansen")
	if q := s.Queue("jansen"); q.LastCause != "etrn" {
		t.Errorf("the queue was tried for %q", q.LastCause)
	}
	etrn("relay.listen", "jansen-shop.example jansen.example", 0, "251 no messages waiting for jansen")
	etrn("relay.listen", "piet.example jansen.example", 3, "459 piet.example not allowed")
}

// A customer triggers delivery by mailing their own domain (guarantee B7).
func TestWakeupMessageTriggersDelivery(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"relay.listen": []string{"localhost:0"}})
	customerAddr := harness.FreeAddr(t, "127.0.0.1")
	s.addCustomer("jansen", customerAddr, "--address", "127.0.0.1")
	expectQueued(t, s.send(newMessage("an order", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)

	dest := newSinkAt(t, customerAddr)
	expectQueued(t, s.send(newMessage("wake up", "anybody@jansen.example")))
	for _, subject := range []string{"an order", "wake up"} {
		if got := dest.next(); !strings.Contains(string(got.Body), "Subject: "+subject+"\r\n") {
			t.Errorf("want %s, got %q", subject, got.Body)
		}
	}
	if q := s.Queue("jansen"); q.LastCause != "wakeup" {
		t.Errorf("the queue was tried for %q", q.LastCause)
	}
}

// fetchmail uses ATRN to fetch the mail for a server that bsmtpd cannot reach (guarantee B20).
func TestFetchmailCollectsMailByATRN(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"relay.odmr.listen": []string{"127.0.0.1:0"}})
	s.addCustomer("jansen", "127.0.0.1:1")
	s.CLI("domain", "add", "jansen-shop.example", "--account", "jansen")
	secret := s.CLI("account", "password", "jansen", "--atrn")
	t.Log(secret)
	fields := strings.Fields(secret)
	secret = fields[len(fields)-1]
	customerAddr := harness.FreeAddr(t, "127.0.0.1")
	atrn := func(domains string, code int, wantReply string) {
		t.Helper()
		r := s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ODMR service %s username jansen password %s fetchdomains %s smtphost 127.0.0.1/%s\n",
			portOf(t, s.Addr("relay.odmr.listen")), secret, domains, portOf(t, customerAddr)))
		if r.Code != code || !strings.Contains(r.Output(), wantReply) {
			t.Errorf("for %s fetchmail ends with %d:\n%s%s", domains, r.Code, r.Stdout, r.Stderr)
		}
	}
	atrn("jansen.example", 0, "453 you have no mail")
	for _, subject := range []string{"one", "two", "three"} {
		expectQueued(t, s.send(newMessage(subject, "info@jansen.example")))
	}
	s.WaitDeferred("jansen", 3)
	before := s.Queue("jansen")
	s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ODMR service %s username jansen password %s fetchdomains jansen.example smtphost 127.0.0.1/%s\n",
		portOf(t, s.Addr("relay.odmr.listen")), secret, portOf(t, customerAddr)))
	harness.Until(t, "the queue is free again", func() bool { return s.Queue("jansen").Active == "" })
	if q := s.Queue("jansen"); q.Messages != 3 || q.Failures != before.Failures {
		t.Errorf("queue while the customer's server is down: %+v", q)
	}

	dest := newSinkAt(t, customerAddr)
	atrn("jansen.example,jansen-shop.example", 0, "250 ok, now reversing the connection")
	for _, subject := range []string{"one", "two", "three"} {
		if got := dest.next(); !strings.Contains(string(got.Body), "Subject: "+subject+"\r\n") {
			t.Errorf("want %s, got %q", subject, got.Body)
		}
	}
	s.WaitEmpty("jansen")
	if q := s.Queue("jansen"); q.LastCause != "atrn" || q.LastOutcome != "done" {
		t.Errorf("the queue was tried for %q: %s", q.LastCause, q.LastOutcome)
	}
}

// ATRN must work over TLS although fetchmail relays only one line of each TLS record.
func TestFetchmailCollectsMailInsideTLS(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	cert, key := writeSelfSignedCert(t, t.TempDir(), "mx.provider.example")
	addr := harness.FreeAddr(t, "127.0.0.1")
	s := startServer(t, harness.Settings{"relay.odmr.listen_tls": []string{addr}, "relay.tls_cert": cert, "relay.tls_key": key})
	s.addCustomer("jansen", "127.0.0.1:1")
	secret := strings.Fields(s.CLI("account", "password", "jansen", "--atrn"))
	dest := newSink(t)
	long := newMessage("long", "info@jansen.example")
	long.body = append(long.body, []byte(strings.Repeat("a line of many\r\n", 5000))...)
	expectQueued(t, s.send(long))
	expectQueued(t, s.send(newMessage("short", "info@jansen.example")))
	s.WaitDeferred("jansen", 2)
	r := s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ODMR service %s username jansen password %s fetchdomains jansen.example ssl no sslcertck smtphost 127.0.0.1/%s\n",
		portOf(t, addr), secret[len(secret)-1], portOf(t, dest.addr)))
	if r.Code != 0 {
		t.Fatalf("fetchmail ends with %d:\n%s%s", r.Code, harness.Tail(r.Stdout, 40), r.Stderr)
	}
	if got := dest.next(); !strings.HasSuffix(string(got.Body), string(long.body)) {
		t.Errorf("sent %d bytes, received %d", len(long.body), len(got.Body))
	}
	if got := dest.next(); !strings.Contains(string(got.Body), "Subject: short\r\n") {
		t.Errorf("got %q", got.Body)
	}
	s.WaitEmpty("jansen")
}
