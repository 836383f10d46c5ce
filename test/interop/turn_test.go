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

// fetchmail runs it once with a control file, as a customer's scheduler does.
func (s *server) fetchmail(rc string) result {
	s.t.Helper()
	dir := s.t.TempDir()
	file := filepath.Join(dir, "fetchmailrc")
	if err := os.WriteFile(file, []byte(rc), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return execute(s.t, "", need(s.t, "fetchmail", "fetchmail"), "-v", "--nosyslog", "-f", file, "--pidfile", filepath.Join(dir, "pid"))
}

// turnPort is the port of one of the server's addresses.
func turnPort(t *testing.T, addr string) string {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// B19: the customer's server was down when his mail was tried, and he does not wait for the timer.
func TestFetchmailAsksForMailByETRN(t *testing.T) {
	tier.Integration(t)
	s := serve(t, settings{"relay.listen": []string{"localhost:0"}})
	office := "127.0.0.1:" + ports.Free(t)
	s.customer("jansen", office, "--address", "127.0.0.1")
	s.cli("domain", "add", "jansen-shop.example", "--account", "jansen")
	s.customer("piet", "127.0.0.1:1")
	taken(t, s.send(text("an order", "info@jansen.example")))
	s.keeps("jansen", 1)

	k := newSinkAt(t, office)
	ask := func(way, domains string, code int, hears string) {
		r := s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ETRN service %s fetchdomains %s\n", turnPort(t, s.listens[way]), domains))
		if r.code != code || !strings.Contains(r.out+r.errs, "ETRN< "+hears) {
			t.Errorf("by %s for %s fetchmail ends with %d:\n%s%s", way, domains, r.code, r.out, r.errs)
		}
	}
	ask("smtpd.listen", "jansen-shop.example jansen.example", 0, "253 1 pending messages for jansen started")
	if got := k.next(); !strings.Contains(string(got.Body), "Subject: an order\r\n") {
		t.Errorf("got %q", got.Body)
	}
	s.drained("jansen")
	if q := s.queue("jansen"); q.LastCause != "etrn" {
		t.Errorf("the queue was tried for %q", q.LastCause)
	}
	ask("relay.listen", "jansen-shop.example jansen.example", 0, "251 no messages waiting for jansen")
	ask("relay.listen", "piet.example jansen.example", 3, "459 piet.example not allowed")
}

// B7: a message to himself does the same.
func TestAMessageToHimselfBringsACustomersMail(t *testing.T) {
	tier.Integration(t)
	s := serve(t, settings{"relay.listen": []string{"localhost:0"}})
	office := "127.0.0.1:" + ports.Free(t)
	s.customer("jansen", office, "--address", "127.0.0.1")
	taken(t, s.send(text("an order", "info@jansen.example")))
	s.keeps("jansen", 1)

	k := newSinkAt(t, office)
	taken(t, s.send(text("wake up", "anybody@jansen.example")))
	for _, subject := range []string{"an order", "wake up"} {
		if got := k.next(); !strings.Contains(string(got.Body), "Subject: "+subject+"\r\n") {
			t.Errorf("want %s, got %q", subject, got.Body)
		}
	}
	if q := s.queue("jansen"); q.LastCause != "wakeup" {
		t.Errorf("the queue was tried for %q", q.LastCause)
	}
}

// B20: fetchmail in front of a server that nobody can reach.
func TestFetchmailCollectsMailByATRN(t *testing.T) {
	tier.Integration(t)
	s := serve(t, settings{"relay.odmr.listen": []string{"127.0.0.1:0"}})
	s.customer("jansen", "127.0.0.1:1")
	s.cli("domain", "add", "jansen-shop.example", "--account", "jansen")
	secret := s.cli("account", "password", "jansen", "--atrn")
	t.Log(secret)
	fields := strings.Fields(secret)
	secret = fields[len(fields)-1]
	office := "127.0.0.1:" + ports.Free(t)
	collect := func(domains string, code int, hears string) {
		t.Helper()
		r := s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ODMR service %s username jansen password %s fetchdomains %s smtphost 127.0.0.1/%s\n",
			turnPort(t, s.listens["relay.odmr.listen"]), secret, domains, turnPort(t, office)))
		if r.code != code || !strings.Contains(r.out+r.errs, hears) {
			t.Errorf("for %s fetchmail ends with %d:\n%s%s", domains, r.code, r.out, r.errs)
		}
	}
	collect("jansen.example", 0, "453 you have no mail")
	for _, subject := range []string{"one", "two", "three"} {
		taken(t, s.send(text(subject, "info@jansen.example")))
	}
	s.keeps("jansen", 3)
	before := s.queue("jansen")
	s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ODMR service %s username jansen password %s fetchdomains jansen.example smtphost 127.0.0.1/%s\n",
		turnPort(t, s.listens["relay.odmr.listen"]), secret, turnPort(t, office)))
	until(t, "the queue is free again", func() bool { return s.queue("jansen").Active == "" })
	if q := s.queue("jansen"); q.Messages != 3 || q.Failures != before.Failures {
		t.Errorf("while his server is down, the queue becomes %+v", q)
	}

	k := newSinkAt(t, office)
	collect("jansen.example,jansen-shop.example", 0, "250 now you are the server")
	for _, subject := range []string{"one", "two", "three"} {
		if got := k.next(); !strings.Contains(string(got.Body), "Subject: "+subject+"\r\n") {
			t.Errorf("want %s, got %q", subject, got.Body)
		}
	}
	s.drained("jansen")
	if q := s.queue("jansen"); q.LastCause != "atrn" || q.LastOutcome != "done" {
		t.Errorf("the queue was tried for %q: %s", q.LastCause, q.LastOutcome)
	}
}

// fetchmail passes on one line of each TLS record.
func TestFetchmailCollectsMailInsideTLS(t *testing.T) {
	tier.Integration(t)
	cert, key := selfSigned(t, t.TempDir(), "mx.provider.example")
	at := "127.0.0.1:" + ports.Free(t)
	s := serve(t, settings{"relay.odmr.listen_tls": []string{at}, "relay.tls_cert": cert, "relay.tls_key": key})
	s.customer("jansen", "127.0.0.1:1")
	secret := strings.Fields(s.cli("account", "password", "jansen", "--atrn"))
	k := newSink(t)
	long := text("long", "info@jansen.example")
	long.body = append(long.body, []byte(strings.Repeat("a line of many\r\n", 5000))...)
	taken(t, s.send(long))
	taken(t, s.send(text("short", "info@jansen.example")))
	s.keeps("jansen", 2)
	r := s.fetchmail(fmt.Sprintf("poll 127.0.0.1 protocol ODMR service %s username jansen password %s fetchdomains jansen.example ssl no sslcertck smtphost 127.0.0.1/%s\n",
		turnPort(t, at), secret[len(secret)-1], turnPort(t, k.addr)))
	if r.code != 0 {
		t.Fatalf("fetchmail ends with %d:\n%s%s", r.code, harness.Tail(r.out, 40), r.errs)
	}
	if got := k.next(); !strings.HasSuffix(string(got.Body), string(long.body)) {
		t.Errorf("of %d octets he got %d", len(long.body), len(got.Body))
	}
	if got := k.next(); !strings.Contains(string(got.Body), "Subject: short\r\n") {
		t.Errorf("got %q", got.Body)
	}
	s.drained("jansen")
}
