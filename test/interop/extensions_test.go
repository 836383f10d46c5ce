package interop

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The extensions that the customer's Postfix offers determine how mail is pushed to it, and which mail cannot be.
func TestPushesUseWhatPostfixOffers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	p.start()
	s := startServer(t, nil)
	s.addCustomer("jansen", p.route("bdat"))
	s.addCustomer("devries", p.route("ascii"))
	s.addCustomer("bakker", p.route("tls"))
	s.addCustomer("smit", p.route("data")+"/require")
	s.addCustomer("pietersen", "127.0.0.1:1")

	c := connect(t, s.SMTP()).hello()
	expectQueued(t, c.sendData(newMessage("by TLS", "tls@bakker.example")))
	expectQueued(t, c.sendData(newMessage("no TLS there", "info@smit.example")))
	for _, login := range []string{"jansen", "devries"} {
		m := newMessage("Grüße", "jörg@"+login+".example")
		m.params = " BODY=8BITMIME SMTPUTF8"
		expectQueued(t, c.sendBDAT(m))
	}
	s.WaitEmpty("jansen")
	s.WaitEmpty("devries")
	s.WaitEmpty("bakker")

	onlyMessage := func(local string) string {
		var got []string
		harness.Until(t, local+" has mail", func() bool { got = p.delivered(local); return len(got) > 0 })
		if len(got) != 1 {
			t.Errorf("%d messages for %s", len(got), local)
		}
		return got[0]
	}
	if got := onlyMessage("tls"); !strings.Contains(got, "(Postfix) with ESMTPS id ") {
		t.Errorf("bakker's server requires TLS and got\n%s", got)
	}
	if got := onlyMessage("jörg"); !strings.Contains(got, "(Postfix) with UTF8SMTP id ") || !strings.Contains(got, "Delivered-To: jörg@jansen.example\r\n") ||
		!strings.Contains(got, "\r\nSubject: Grüße\r\n") {
		t.Errorf("jansen's server knows SMTPUTF8 and got\n%s", got)
	}

	// The server of devries lacks SMTPUTF8, so the message bounces.
	s.WaitDeferred("pietersen", 1)
	dsn := s.body(s.queuedMessages("pietersen")[0].QueueID)
	for _, want := range []string{"5.6.7", "Action: failed", "Content-Type: message/global-delivery-status", "Final-Recipient: utf-8;jörg@devries.example"} {
		if !strings.Contains(dsn, want) {
			t.Errorf("the notification lacks %q:\n%s", want, dsn)
		}
	}

	// The route of smit requires TLS, which that server does not offer, so the message is deferred.
	s.WaitDeferred("smit", 1)
	if q := s.Queue("smit"); !strings.Contains(q.LastWords, "TLS") {
		t.Errorf("smit's queue waits because of %q", q.LastWords)
	}
	if got := p.delivered("info"); len(got) != 0 {
		t.Errorf("mail that must travel by TLS came without:\n%s", got)
	}
}

func TestEightBitMailIsConvertedForAServerThatTakesSevenBits(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest := newSink(t, "PIPELINING")
	s := startServer(t, nil)
	s.addCustomer("jansen", dest.addr)
	for subject, want := range map[string]string{"Grüße": "Subject: =?utf-8?q?Gr=C3=BC=C3=9Fe?=\r\n", "greetings": "Subject: greetings\r\n"} {
		m := newMessage(subject, "info@jansen.example")
		if subject != "greetings" {
			m.params = " BODY=8BITMIME"
		}
		expectQueued(t, s.send(m))
		s.WaitEmpty("jansen")
		expectContains(t, string(dest.next().Body), want)
	}
	dest.expectNone()
}

// A message sent by BDAT can end in the middle of a line. Delivery by BDAT preserves that. DATA cannot represent
// it, so a CRLF is appended.
func TestALastLineWithoutAnEnd(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	bdat, data := newSink(t), newSink(t, "PIPELINING")
	s := startServer(t, nil)
	s.addCustomer("jansen", bdat.addr)
	s.addCustomer("devries", data.addr)
	for _, body := range []string{"Subject: x\r\n\r\nno end", "Subject: x\r\n\r\n.", "Subject: x\r\n\r\n.\r\n", "Subject: x\r\n\r\n..", "Subject: x"} {
		m := newMessage("", "info@jansen.example", "info@devries.example")
		m.body = []byte(body)
		expectQueued(t, connect(t, s.SMTP()).hello().sendBDAT(m))
		if got := string(bdat.next().Body); !strings.HasSuffix(got, "\r\n"+body) {
			t.Errorf("%q came by BDAT as %q", body, got)
		}
		if got := string(data.next().Body); !strings.HasSuffix(got, "\r\n"+strings.TrimSuffix(body, "\r\n")+"\r\n") {
			t.Errorf("%q came by DATA as %q", body, got)
		}
	}
}

// smtp-sink emulates a server behind a PIX firewall, which masks the banner and does not support ESMTP (guarantee
// B18).
func TestAServerBehindAPIXGetsItsMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dir, addr := publicTempDir(t), harness.FreeAddr(t, "127.0.0.1")
	args := []string{"-P", "-d", filepath.Join(dir, "mail."), addr, "10"}
	if os.Getuid() == 0 {
		args = append([]string{"-u", "nobody"}, args...)
	}
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	sink, err := harness.Start(append([]string{harness.Need(t, "smtp-sink", "postfix")}, args...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sink.Kill)
	waitListening(t, addr)
	s := startServer(t, nil)
	s.addCustomer("jansen", addr)
	m := newMessage("by way of a PIX", "info@jansen.example")
	expectQueued(t, s.send(m))
	s.WaitEmpty("jansen")
	if q := s.Queue("jansen"); !strings.Contains(q.LastBanner, "****") {
		t.Errorf("the banner was %q", q.LastBanner)
	}
	names, err := filepath.Glob(filepath.Join(dir, "mail.*"))
	if err != nil || len(names) != 1 {
		t.Fatalf("%d messages came, %v", len(names), err)
	}
	b, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	got := strings.ReplaceAll(string(b), "\n", "\r\n")
	expectContains(t, got, "X-Client-Proto: SMTP\r\n", "X-Helo-Args: mx.provider.example\r\n")
	if !strings.HasSuffix(got, "\r\n"+string(m.body)+"\r\n") { // smtp-sink appends an empty line to the file
		t.Errorf("it came as %q", got)
	}
}
