package interop

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// startBehindUpstream starts a server that has 127.0.0.1 as its upstream MX host. Only 203.0.113.7 and 2001:db8::7
// may send for pietersen.example.
func startBehindUpstream(t *testing.T) *server {
	zone := &harness.DNSServer{}
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err = errors.Join(err, zone.AddTXT("pietersen.example.", "v=spf1 ip4:203.0.113.7 ip6:2001:db8::7 -all"),
		zone.AddTXT("_dmarc.pietersen.example.", "v=DMARC1; p=reject")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(zone.Serve(conn))
	return startServer(t, harness.Settings{"filter.upstream_mx": []string{"127.0.0.1"}, "filter.lookups.resolver": []string{conn.LocalAddr().String()},
		"filter.defaults": []string{"recipients=off"}, "smtpd.max_message": "64KiB", "smtpd.max_line": 998, "smtpd.bare_newline": "reject"})
}

// Postfix has accepted mail from several clients and passes it on. It bounces none of it.
func TestPostfixAsUpstreamMX(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest := newSink(t)
	s := startBehindUpstream(t)
	s.addCustomer("jansen", dest.addr, "--filtered")
	s.addCustomer("full", "127.0.0.1:1", "--quota", "100B")
	s.CLI("block", "add", "203.0.113.66")

	p := newPostfix(t)
	harness.MustRun(t, harness.Need(t, "postconf", "postfix"), "-c", p.dir+"/etc", "-e", "virtual_mailbox_domains=", "inet_protocols=all", "relay_transport=smtp", "fast_flush_domains=",
		"relayhost=["+strings.Replace(s.SMTP(), ":", "]:", 1), "smtpd_authorized_xclient_hosts=127.0.0.1",
		"relay_domains=jansen.example full.example gone.example", "smtpd_relay_restrictions=reject_unauth_destination")
	p.start()
	const start = "[203.0.113.7]:" // Postfix breaks its Received header after 998 bytes, just before "by"
	foldedHelo := start + strings.Repeat("0", 998-len("Received: from "+start)) + "by"
	for _, m := range []struct{ subject, client, helo, to string }{
		{"genuine", "203.0.113.7", "mail.pietersen.example", "info@jansen.example"},
		{"genuine", "IPV6:2001:db8::7", "[198.51.100.1]", "info@jansen.example"},
		{"forged", "203.0.113.8", "x (y [203.0.113.7]) by z", "info@jansen.example"},
		{"forged", "203.0.113.8", "[203.0.113.7]", "info@jansen.example"},
		{"forged", "203.0.113.8", foldedHelo, "info@jansen.example"},
		{"too large", "203.0.113.7", "mail.pietersen.example", "info@jansen.example"},
		{"blocked", "203.0.113.66", "mail.pietersen.example", "info@jansen.example"},
		{"over quota", "203.0.113.7", "mail.pietersen.example", "info@full.example"},
		{"unknown domain", "203.0.113.7", "mail.pietersen.example", "info@gone.example"},
	} {
		c := connect(t, p.route("data"))
		c.expect("220", "XCLIENT NAME=[UNAVAILABLE] ADDR="+m.client)
		c.expect("250", "EHLO "+m.helo)
		msg := newMessage(m.subject, m.to)
		msg.body = append([]byte("Received: from a (b [203.0.113.7]) by customer.example; Sat, 1 Jan 2000 10:00:00 +0000\r\n"), msg.body...)
		if m.subject == "too large" {
			msg.body = append(msg.body, strings.Repeat("text\r\n", 20_000)...)
		}
		if reply := c.sendData(msg); !strings.HasPrefix(reply, "250") {
			t.Fatalf("Postfix replied %q", reply)
		}
	}
	var log string
	harness.Until(t, "Postfix has tried every message", func() bool {
		data, _ := os.ReadFile(p.dir + "/log")
		log = string(data)
		return strings.Count(log, " status=") >= 9
	})
	if strings.Count(log, "status=sent") != 6 || strings.Count(log, "status=deferred") != 3 || strings.Contains(log, "status=bounced") {
		t.Error("Postfix should have sent 6 messages and deferred 3")
	}
	for range 2 {
		if got := string(dest.next().Body); !strings.Contains(got, "Subject: genuine") || !strings.Contains(got, "dmarc=pass") {
			t.Errorf("delivered:\n%s", got)
		}
	}
	if ids := strings.Fields(s.CLI("quarantine", "list", "-q")); len(ids) != 4 {
		t.Errorf("in quarantine: %q, want 4 messages", ids)
	}
}

// Without SIZE, an account is found to be full only after DATA. Its copy must not bounce.
func TestUpstreamMailIsStoredForAllAccountsOrNone(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startBehindUpstream(t)
	s.addCustomer("jansen", "127.0.0.1:1")
	s.addCustomer("full", "127.0.0.1:1", "--quota", "100B")
	m := newMessage("for both", "info@jansen.example", "info@full.example")
	if reply := s.send(m); !strings.HasPrefix(reply, "452 4.2.") || s.Queued() != 0 {
		t.Fatalf("reply %q, with %d messages queued", reply, s.Queued())
	}
	if history := s.CLI("history", "search", "--verdict", "defer", "--to", "info@jansen.example"); !strings.Contains(history, "info@jansen.example") {
		t.Errorf("the history lacks the deferral:\n%s", history)
	}
	s.CLI("account", "set", "full", "--quota", "1MiB")
	expectQueued(t, s.send(m))
	if n := s.Queued(); n != 2 {
		t.Errorf("%d messages queued, want 2", n)
	}
}

// Guarantee F19: limits and syntax errors also defer the mail of an upstream MX host.
func TestUpstreamMailThatViolatesALimitIsDeferred(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startBehindUpstream(t)
	s.addCustomer("jansen", "127.0.0.1:1")
	for name, text := range map[string]string{"long line": strings.Repeat("x", 2000), "NUL": "a\x00b", "size": strings.Repeat("text\r\n", 20_000)} {
		m := newMessage(name, "info@jansen.example")
		m.body = append(m.body, text+"\r\n"...)
		if reply := s.send(m); !strings.HasPrefix(reply, "45") {
			t.Errorf("%s: %q", name, reply)
		}
	}
	c := connect(t, s.SMTP()).hello()
	c.expect("451 4.5.2", "MAIL FROM:<anna\xff@pietersen.example>")
	c.expect("451 4.5.4", "MAIL FROM:<anna@pietersen.example> UNKNOWN=1")
	c.expect("250", "MAIL FROM:<anna@pietersen.example>")
	c.expect("451 4.5.4", "RCPT TO:<info@jansen.example> NOTIFY=SOMETIMES")
	c.expect("502", "STARTTLS") // other commands keep their replies
	if n := s.Queued(); n != 0 {
		t.Errorf("%d messages queued", n)
	}
}
