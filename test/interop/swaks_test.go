package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// swaks sends one message with the swaks program. The result contains the SMTP transcript.
func (s *server) swaks(args ...string) harness.Result {
	s.t.Helper()
	host, port, _ := strings.Cut(s.SMTP(), ":")
	return harness.Run(s.t, "", append([]string{harness.Need(s.t, "swaks", "swaks"), "--server", host, "--port", port, "--timeout", "20",
		"--ehlo", "sender.pietersen.example", "--from", "anna@pietersen.example"}, args...)...)
}

// expectSwaksReply checks that a swaks transcript contains want. swaks prefixes rejections with "<** " and other
// replies with "<- ", or with "<~ " under TLS.
func expectSwaksReply(t *testing.T, r harness.Result, want string) {
	t.Helper()
	if !strings.Contains(r.Stdout, want) {
		t.Errorf("swaks did not receive %q:\n%s%s", want, r.Stdout, r.Stderr)
	}
}

func TestSwaksSendsThroughSTARTTLS(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest := newSink(t)
	dir := t.TempDir()
	cert, key := writeSelfSignedCert(t, dir, "mx.provider.example")
	s := startServer(t, harness.Settings{"smtpd.tls_cert": cert, "smtpd.tls_key": key})
	s.addCustomer("jansen", dest.addr)
	file := filepath.Join(dir, "letter")
	if err := os.WriteFile(file, []byte("From: anna@pietersen.example\nSubject: by TLS\n\n.\n.. dots\nend\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := s.swaks("--support"); !strings.Contains(r.Stdout, "TLS supported") {
		t.Skip("swaks has no TLS here: apt-get install libnet-ssleay-perl")
	}
	r := s.swaks("--tls", "--to", "info@jansen.example", "--data", "@"+file)
	expectSwaksReply(t, r, "<~  250 2.0.0 queued as ")
	if r.Code != 0 {
		t.Errorf("exit code %d", r.Code)
	}
	d := dest.next()
	if got := string(d.Body); !strings.Contains(got, " with ESMTPS (version=TLS1.3 cipher=") ||
		!strings.HasSuffix(got, "\r\nSubject: by TLS\r\n\r\n.\r\n.. dots\r\nend\r\n\r\n") { // swaks adds an empty line
		t.Errorf("got %q", got)
	}

	// A new certificate is used without a restart.
	writeSelfSignedCert(t, dir, "new.provider.example")
	harness.Until(t, "the new certificate is shown", func() bool {
		r := s.swaks("--tls", "--quit-after", "EHLO", "--to", "info@jansen.example")
		return strings.Contains(r.Stdout, "new.provider.example")
	})
}

func TestSwaksGetsRejectionReasons(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	s.addCustomer("jansen", "127.0.0.1:1", "--quota", "64KiB")
	s.addCustomer("devries", "127.0.0.1:1")
	s.CLI("account", "set", "devries", "--inactive", "bill not paid")
	large := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(large, []byte("Subject: large\n\n"+strings.Repeat("0123456789 0123456789 0123456789\n", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, to, want string }{
		{"not our domain", "someone@elsewhere.example", "<** 554 5.7.1 <someone@elsewhere.example>: relay access denied"},
		{"percent hack", "someone%elsewhere.example@provider.example", "<** 550 5.1.1 "},
		{"inactive", "info@devries.example", "<** 450 4.2.1 <info@devries.example>: mailbox unavailable"},
		{"no such mailbox", "nobody@provider.example", "<** 550 5.1.1 <nobody@provider.example>: no such mailbox"},
	} {
		r := s.swaks("--to", c.to)
		expectSwaksReply(t, r, c.want)
		if r.Code == 0 {
			t.Errorf("%s: swaks is content", c.name)
		}
	}
	expectSwaksReply(t, s.swaks("--to", "info@jansen.example", "--data", "@"+large), "<-  250 2.0.0 queued as ")
	// The quota fits one such message, but not two.
	expectSwaksReply(t, s.swaks("--to", "info@jansen.example", "--data", "@"+large), "<** 552 5.2.2 mailbox full")
	// With no quota left, mail is rejected at RCPT.
	s.CLI("account", "set", "jansen", "--quota", "20KiB")
	r := s.swaks("--to", "info@jansen.example", "--data", "@"+large)
	expectSwaksReply(t, r, "<** 552 5.2.2 <info@jansen.example>: mailbox full")
	if strings.Contains(r.Stdout, " -> DATA") {
		t.Error("a message for a full account was taken over the line")
	}
	s.checkHealthy()
}

// One of two recipients is over quota. The message is accepted, and its sender, who is also a customer, gets a DSN.
func TestSenderGetsDSNForOverQuotaRecipient(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest, anna := newSink(t), newSink(t)
	s := startServer(t, nil)
	s.addCustomer("jansen", dest.addr)
	s.addCustomer("devries", "127.0.0.1:1", "--quota", "4KiB")
	s.addCustomer("pietersen", "127.0.0.1:1", "--locale", "nl")
	m := newMessage("to you both", "info@jansen.example", "info@devries.example")
	m.body = append(m.body, strings.Repeat("and so on, and so on\r\n", 300)...)
	m.params = " RET=HDRS ENVID=abc+2B1"
	id := expectQueued(t, s.send(m))
	if got := dest.next(); !strings.Contains(string(got.Body), "Subject: to you both\r\n") || fmt.Sprint(got.To) != "[TO:<info@jansen.example>]" {
		t.Errorf("jansen got %q for %v", got.Body, got.To)
	}
	s.WaitDeferred("pietersen", 1)
	row := s.queuedMessages("pietersen")[0]
	if row.Sender != "MAILER-DAEMON" || row.Recipients[0].Address != "anna@pietersen.example" {
		t.Errorf("the notification's row: %+v", row)
	}
	dsn := s.body(row.QueueID)
	for _, want := range []string{"Content-Type: multipart/report;", "report-type=delivery-status", "Original-Envelope-Id: abc+1", "Action: failed",
		"Final-Recipient: rfc822;info@devries.example", "Status: 5.2.2", "Content-Type: text/rfc822-headers", "Subject: to you both"} {
		if !strings.Contains(strings.ReplaceAll(dsn, "; ", ";"), strings.ReplaceAll(want, "; ", ";")) {
			t.Errorf("the notification about %s lacks %q:\n%s", id, want, dsn)
		}
	}
	if q := s.Queue("devries"); q.Messages != 0 {
		t.Errorf("devries holds %d messages", q.Messages)
	}
	s.CLI("account", "set", "pietersen", "--route", anna.addr) // triggers an immediate attempt
	if got := anna.next(); got.From != "FROM:<>" && !strings.HasPrefix(got.From, "FROM:<> ") {
		t.Errorf("the notification came from %s", got.From)
	}
}
