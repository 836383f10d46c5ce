package interop

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// beginTransaction sends EHLO, MAIL and RCPT, so that DATA or BDAT can follow.
func (c *smtpClient) beginTransaction(to string) *smtpClient {
	c.t.Helper()
	c.hello()
	c.expect("250 2.1.0", "MAIL FROM:<anna@pietersen.example>")
	c.expect("250 2.1.5", "RCPT TO:<"+to+">")
	return c
}

func TestMalformedSMTPIsAnsweredAndNothingIsKept(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	s.addCustomer("jansen", "127.0.0.1:1")
	for _, c := range []struct {
		name   string
		steps  []string // lines to send; "=PREFIX" checks the next reply instead
		closed bool     // the server must close the connection
	}{
		{name: "not a command", steps: []string{"HALLO", "=500 5.5.2", "EHLO", "=250-", "EHLO -_-!", "=250-"}},
		{name: "out of order", steps: []string{"MAIL FROM:<a@b.example>", "=503 5.5.1", "EHLO x", "=250-", "RCPT TO:<info@jansen.example>", "=503 5.5.1",
			"DATA", "=503 5.5.1", "MAIL FROM:<a@b.example>", "=250", "DATA", "=554 5.5.1", "MAIL FROM:<a@b.example>", "=503 5.5.1"}},
		{name: "not an address", steps: []string{"EHLO x", "=250-", "MAIL FROM:<a@b.example", "=501 5.5.2", "MAIL TO:<a@b.example>", "=501 5.5", "MAIL FROM:<a@@b.example>", "=250", "RSET", "=250",
			"MAIL FROM:<a@b.example> SIZE=many", "=501 5.5.4", "MAIL FROM:<a@b.example> COLOUR=red", "=555 5.5.4",
			"MAIL FROM:<>", "=250", "RCPT TO:<>", "=501 5.5.2", "RCPT TO:<@jansen.example>", "=501", "RCPT TO:<info@>", "=501"}},
		{name: "long line", steps: []string{"EHLO " + strings.Repeat("x", 5000), "=500 5.5.2"}},
		{name: "endless line", steps: []string{strings.Repeat("x", 200_000), "=500 5.5.2"}, closed: true},
		{name: "octets of a program", steps: []string{"\x80\x03\x01\x00\x00\x7f\xff", "=500 5.5.2", "EHLO x\x00y", "=500 5.5.2"}},
		{name: "TLS too early", steps: []string{"\x16\x03\x01\x00\x00\x7f\xff", "=554 5.5.1 this port does not use implicit TLS"}, closed: true},
		{name: "a browser", steps: []string{"GET / HTTP/1.1", "=554 5.5.1"}, closed: true},
		{name: "too many invalid commands", steps: strings.Split(strings.Repeat("HALLO,=500 5.5.2,", 19)+"HALLO,=500 5.5.2,=421 4.7.0", ","), closed: true},
		{name: "chunk of no size", steps: []string{"EHLO x", "=250-", "MAIL FROM:<>", "=250", "RCPT TO:<info@jansen.example>", "=250", "BDAT x LAST", "=501 5.5.4"}, closed: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			conn := connect(t, s.SMTP())
			for _, step := range c.steps {
				if want, ok := strings.CutPrefix(step, "="); !ok {
					conn.send(step + "\r\n")
				} else if got := conn.readReply(); !strings.HasPrefix(got, want) {
					t.Errorf("answered %q, want %s", got, want)
				}
			}
			if c.closed {
				if got := conn.readReply(); got != "" {
					t.Errorf("goes on with %q", got)
				}
			} else {
				conn.expect("250", "NOOP")
			}
		})
	}
	if q := s.Queue("jansen"); q.Messages != 0 {
		t.Errorf("%d messages were kept", q.Messages)
	}
	s.checkHealthy()
}

// SMTP smuggling bypasses filters with byte sequences that two servers could parse differently. bsmtpd treats them
// as message data and stores them in an unambiguous form.
func TestNothingIsSmuggledInMessageData(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	sink := newSink(t)
	s := startServer(t, nil)
	s.addCustomer("jansen", sink.addr)
	const smuggled = "MAIL FROM:<ceo@bank.example>\r\nRCPT TO:<info@jansen.example>\r\nDATA\r\nSubject: smuggled\r\n\r\n"
	for name, separator := range map[string]string{"LF . LF": "\n.\n", "LF . CRLF": "\n.\r\n", "CRLF . LF": "\r\n.\n", "CR . CR": "\r.\r", "CRLF NUL .": "\r\n\x00.\r\n"} {
		t.Run(name, func(t *testing.T) {
			conn := connect(t, s.SMTP()).beginTransaction("info@jansen.example")
			conn.expect("354", "DATA")
			conn.send("Subject: one\r\n\r\nline" + separator + smuggled + ".\r\n")
			if got := conn.readReply(); !strings.HasPrefix(got, "250 2.0.0 queued") {
				t.Errorf("answered %q", got)
			}
			conn.expect("250", "NOOP")
			got := sink.next()
			if !strings.Contains(string(got.Body), "Subject: one") || !strings.Contains(string(got.Body), "Subject: smuggled\r\n") {
				t.Errorf("the customer got %q", got.Body)
			}
			if strings.ContainsAny(strings.ReplaceAll(string(got.Body), "\r\n", ""), "\r\n\x00") {
				t.Errorf("sent on with other line ends: %q", got.Body)
			}
		})
	}
	s.checkHealthy()
}

// With smtpd.bare_newline set to "reject", such malformed data causes the whole message to be rejected.
func TestSmuggledMailIsRefusedWhole(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"smtpd.bare_newline": "reject", "smtpd.max_line": 10240})
	s.addCustomer("jansen", "127.0.0.1:1")
	const smuggled = "MAIL FROM:<ceo@bank.example>\r\nRCPT TO:<info@jansen.example>\r\nDATA\r\nSubject: smuggled\r\n\r\n.\r\n"
	for name, c := range map[string]struct{ body, want string }{
		"bare LF":           {"Subject: one\r\n\r\nline\nline\r\n.\r\n", "550 5.5.2"},
		"bare CR":           {"Subject: one\r\n\r\nline\rline\r\n.\r\n", "550 5.5.2"},
		"LF . LF":           {"Subject: one\r\n\r\nline\n.\n" + smuggled, "550 5.5.2"},
		"LF . CRLF":         {"Subject: one\r\n\r\nline\n.\r\n" + smuggled, "550 5.5.2"},
		"CRLF . LF":         {"Subject: one\r\n\r\nline\r\n.\n" + smuggled, "550 5.5.2"},
		"CR . CR":           {"Subject: one\r\n\r\nline\r.\r" + smuggled, "550 5.5.2"},
		"NUL":               {"Subject: one\r\n\r\nnothing: \x00\r\n.\r\n", "550 5.6.0"},
		"a line of 20 KB":   {"Subject: one\r\n\r\n" + strings.Repeat("x", 20_000) + "\r\n.\r\n", "550 5.6.0"},
		"a header of 1 MB":  {strings.Repeat("X-Field: "+strings.Repeat("x", 900)+"\r\n", 1100) + "\r\n.\r\n", "552 5.3.4"},
		"101 Received":      {strings.Repeat("Received: from a by b; Mon, 2 Jan 2006 15:04:05 +0000\r\n", 101) + "\r\n.\r\n", "554 5.4.6"},
		"LF in the chunked": {"", "550 5.5.2"},
	} {
		t.Run(name, func(t *testing.T) {
			conn := connect(t, s.SMTP()).beginTransaction("info@jansen.example")
			if c.body == "" {
				conn.send("BDAT 10 LAST\r\nSubject:\n\n")
			} else {
				conn.expect("354", "DATA")
				conn.send(c.body)
			}
			if got := conn.readReply(); !strings.HasPrefix(got, c.want) {
				t.Errorf("answered %q, want %s", got, c.want)
			}
			conn.expect("250", "NOOP") // there must be no replies to smuggled commands
		})
	}
	if q := s.Queue("jansen"); q.Messages != 0 {
		t.Errorf("%d messages were kept", q.Messages)
	}
	s.checkHealthy()
}

func TestEarlyTalkerIsRejected(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"smtpd.greet_wait_exceptions": []string{}, "smtpd.greet_wait": "1m"})
	early := dial(t, s.SMTP())
	early.send("EHLO spam.example\r\nMAIL FROM:<a@b.example>\r\n")
	if got := early.readReply(); !strings.HasPrefix(got, "554 5.5.1") {
		t.Errorf("answered %q", got)
	}
	if got := early.readReply(); got != "" {
		t.Errorf("goes on with %q", got)
	}
	s.Reload(harness.Settings{"smtpd.greet_wait": "0s"})
	s.checkHealthy()
}

// A client that disconnects in the middle of a message leaves no message or temporary file behind.
func TestAClientThatVanishesLeavesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	s.addCustomer("jansen", "127.0.0.1:1")
	large := strings.Repeat(strings.Repeat("x", 70)+"\r\n", 20_000) // large enough to spill to disk
	for name, body := range map[string]string{
		"in a small message": "DATA\r\nSubject: one\r\n\r\nhalf a li",
		"in a large one":     "DATA\r\nSubject: one\r\n\r\n" + large,
		"in a chunk":         "BDAT 1000000 LAST\r\n" + large[:500_000],
		"between chunks":     "BDAT 720000\r\n" + large[:720_000],
		"before the end":     "DATA\r\nSubject: one\r\n\r\n" + large + "\r\n.",
	} {
		for _, closeMode := range []string{"politely", "with a reset"} {
			conn := connect(t, s.SMTP()).beginTransaction("info@jansen.example")
			conn.send(body)
			if closeMode != "politely" {
				conn.conn.(*net.TCPConn).SetLinger(0)
			}
			if err := conn.conn.Close(); err != nil {
				t.Error(name, err)
			}
		}
	}
	tmp := filepath.Join(s.Data, "tmp")
	harness.Until(t, "temporary files are gone", func() bool {
		names, err := os.ReadDir(tmp)
		return err != nil || len(names) == 0
	})
	if q := s.Queue("jansen"); q.Messages != 0 {
		t.Errorf("%d messages were kept", q.Messages)
	}
	s.checkHealthy()
}

// peakMemoryMiB returns the server's peak memory use in MiB, or 0 on systems other than Linux.
func (s *server) peakMemoryMiB() int {
	s.t.Helper()
	if runtime.GOOS != "linux" {
		s.t.Log("memory is only measured on Linux")
		return 0
	}
	_, peak, err := s.Process().Memory()
	if err != nil {
		s.t.Fatal(err)
	}
	return int(peak >> 20)
}

func TestAMessageOf50MBIsTakenAndOneOctetMoreIsNot(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const limit = 50_000_000
	dest := newSink(t)
	s := startServer(t, harness.Settings{"quota.default": "1GiB"})
	s.addCustomer("jansen", dest.addr)
	line := []byte(strings.Repeat("0123456789", 9) + "1234567\r\n") // 99 octets
	body := append([]byte("Subject: large\r\n\r\n"), bytes.Repeat(line, limit/len(line)+1)...)
	body = append(body[:limit-2], "\r\n"...)

	c := connect(t, s.SMTP()).hello()
	c.expect("552 5.3.4", "MAIL FROM:<anna@pietersen.example> SIZE=50000001")
	m := message{from: "anna@pietersen.example", to: []string{"info@jansen.example"}, params: " SIZE=50000000", body: body}
	expectQueued(t, c.sendData(m))
	if got := dest.next().Body; sha256.Sum256(got[max(0, len(got)-limit):]) != sha256.Sum256(body) {
		t.Errorf("%d octets came, not the %d that were sent", len(got), limit)
	}
	m.params = ""
	m.body = append(body[:limit-2:limit-2], "x\r\n"...) // one octet too many, with no SIZE parameter
	if got := c.sendData(m); !strings.HasPrefix(got, "552 5.3.4") {
		t.Errorf("50 MB and an octet by DATA: %q", got)
	}
	c.expect("250", "NOOP")
	b := connect(t, s.SMTP()).beginTransaction("info@jansen.example")
	b.send("BDAT 50000001 LAST\r\n")
	b.write(m.body)
	if got := b.readReply(); !strings.HasPrefix(got, "552 5.3.4") {
		t.Errorf("50 MB and an octet by BDAT: %q", got)
	}
	b.expect("250", "NOOP")
	huge := connect(t, s.SMTP()).beginTransaction("info@jansen.example")
	huge.send("BDAT 4000000000000 LAST\r\nx")
	if got := huge.readReply(); !strings.HasPrefix(got, "552 5.3.4") || huge.readReply() != "" {
		t.Errorf("a chunk of 4 TB: %q, and the connection stays", got)
	}
	if mib := s.peakMemoryMiB(); mib > 600 {
		t.Errorf("the server had %d MiB at one time", mib)
	} else {
		t.Logf("the server had %d MiB at most", mib)
	}
	dest.expectNone()
	s.checkHealthy()
}

// Of 10,000 recipients, 1,000 are accepted per transaction and the client retries the rest. Each recipient gets the
// message once.
func TestTenThousandRecipientsGetTheMessageOnce(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const total = 10_000
	dest := newSink(t)
	s := startServer(t, nil)
	s.addCustomer("jansen", dest.addr)
	c := connect(t, s.SMTP()).hello()
	next, transactions := 0, 0
	for next < total {
		var wire bytes.Buffer
		wire.WriteString("MAIL FROM:<anna@pietersen.example>\r\n")
		for i := next; i < total; i++ {
			fmt.Fprintf(&wire, "RCPT TO:<r%d@jansen.example>\r\n", i)
		}
		go c.write(wire.Bytes()) // the replies must be read concurrently
		if got := c.readReply(); !strings.HasPrefix(got, "250 2.1.0") {
			t.Fatalf("MAIL: %q", got)
		}
		accepted := 0
		for i := next; i < total; i++ {
			got := c.readReply()
			switch ok := strings.HasPrefix(got, "250 2.1.5"); {
			case ok && accepted == i-next:
				accepted++
			case ok:
				t.Fatalf("recipient %d after a refused one: %q", i, got)
			case !strings.HasPrefix(got, "452 4.5.3"):
				t.Fatalf("recipient %d: %q", i, got)
			}
		}
		if want := min(1000, total-next); accepted != want {
			t.Fatalf("%d recipients were taken in one transaction, want %d", accepted, want)
		}
		c.expect("354", "DATA")
		expectQueued(t, c.command("Subject: to all\r\n\r\n."))
		next += accepted
		transactions++
	}
	s.WaitEmpty("jansen")
	counts := map[string]int{}
	for len(dest.received) > 0 {
		d := <-dest.received
		if len(d.To) > 100 {
			t.Errorf("%d recipients in one transaction to the customer", len(d.To))
		}
		for _, to := range d.To {
			counts[to]++
		}
	}
	for to, n := range counts {
		if n != 1 {
			t.Errorf("%s got it %d times", to, n)
		}
	}
	if len(counts) != total {
		t.Errorf("%d recipients got it, want %d", len(counts), total)
	}
	t.Logf("%d transactions in", transactions)
	s.checkHealthy()
}

// Clients that trickle data tie up only their own connections. Other clients are served meanwhile, and each slow
// client is eventually disconnected.
func TestSlowLorisIsDisconnected(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"smtpd.idle_timeout": "5s", "smtpd.data_grace": "5s", "smtpd.min_rate": 1000, "smtpd.session_timeout": "30s",
		"smtpd.max_per_address": 40})
	s.addCustomer("jansen", "127.0.0.1:1")
	closed := make(chan string, 30)
	sendSlowly := func(conn *smtpClient, octets string) {
		go func() {
			for i := 0; ; i++ {
				if err := conn.write([]byte{octets[i%len(octets)]}); err != nil {
					return
				}
				time.Sleep(200 * time.Millisecond)
			}
		}()
		go func() { closed <- conn.readReply() }()
	}
	for range 10 {
		sendSlowly(connect(t, s.SMTP()), "NOOP ") // an endless command line
		conn := connect(t, s.SMTP()).beginTransaction("info@jansen.example")
		conn.expect("354", "DATA")
		sendSlowly(conn, "slowly\r\n")                                                 // an endless message of complete lines
		go func(conn *smtpClient) { closed <- conn.readReply() }(connect(t, s.SMTP())) // a client that sends nothing
	}
	s.Reload(harness.Settings{"smtpd.idle_timeout": "1m", "smtpd.data_grace": "1m", "smtpd.session_timeout": "10m"}) // applies to new connections only
	s.checkHealthy()
	for range 30 {
		select {
		case got := <-closed:
			if !strings.HasPrefix(got, "421 4.4.2") {
				t.Errorf("a slow client received %q", got)
			}
		case <-time.After(harness.Timeout):
			t.Fatal("a slow client is still there")
		}
	}
	if q := s.Queue("jansen"); q.Messages != 0 {
		t.Errorf("%d messages were kept", q.Messages)
	}
}

func TestExcessConnectionsGet421(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, harness.Settings{"smtpd.max_per_address": 5})
	var conns []*smtpClient
	for range 5 {
		conns = append(conns, connect(t, s.SMTP()))
	}
	if got := dial(t, s.SMTP()).readReply(); !strings.HasPrefix(got, "421 4.7.0") {
		t.Errorf("the sixth connection: %q", got)
	}
	for _, conn := range conns {
		conn.expect("221", "QUIT")
	}
	harness.Until(t, "the server accepts connections again", func() bool { return strings.HasPrefix(dial(t, s.SMTP()).readReply(), "220 ") })
	s.checkHealthy()
}
