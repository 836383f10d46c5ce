package smtpd

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

const customerRcpt = "a@customer.example"

// bodyOfAbout returns a message of about n bytes that ends in CRLF.
func bodyOfAbout(n int) string {
	line := strings.Repeat("x", 70) + "\r\n"
	return "Subject: long\r\n\r\n" + strings.Repeat(line, n/len(line)+1)
}

func bodyOfSize(n int) string {
	b := bodyOfAbout(n)
	return b[:n-2] + "\r\n"
}

func TestOneOctetTooManyIsRefusedAtItsEnd(t *testing.T) {
	const limit = 3 << 20 // the default takes minutes on a busy machine
	f := newFixture(t)
	f.cfg.MaxMessage = limit
	f.serve()
	big := bodyOfSize(limit + 1)
	for _, send := range []string{
		"DATA\r\n" + big + ".\r\n",
		fmt.Sprintf("BDAT %d LAST\r\n%s", len(big), big),
		fmt.Sprintf("BDAT 100\r\n%sBDAT %d LAST\r\n%s", big[:100], len(big)-100, big[100:]),
	} {
		c := f.hello(customerRcpt)
		go io.WriteString(c, send+"NOOP\r\n")
		r := c.reply()
		if strings.HasPrefix(r, "354") || strings.HasPrefix(r, "250 2.0.0 100 octets") {
			r = c.reply()
		}
		if !strings.HasPrefix(r, "552 5.3.4") {
			t.Errorf("got %q", r)
		}
		c.want("250") // reply to NOOP; the rest of the message was not parsed as commands
		c.cmd("QUIT", "221")
		c.Close()
	}
	c := f.hello(customerRcpt)
	defer c.Close()
	c.cmd("DATA", "354")
	go io.WriteString(c, bodyOfSize(limit)+".\r\n")
	c.want("250 2.0.0 queued")
	if m := f.stored(); len(m) != 1 || !strings.HasSuffix(m[0].Body, bodyOfSize(limit)) {
		t.Error("the largest message was not stored as it came")
	}
	c.cmd(fmt.Sprintf("MAIL FROM:<> SIZE=%d", limit+1), "552 5.3.4")
	c.cmd("QUIT", "221")
	f.wantClean()
}

func TestEndlessMessageIsHungUpOn(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxMessage = 64 << 10
	f.serve()
	c := f.hello(customerRcpt)
	defer c.Close()
	c.cmd("DATA", "354")
	go func() {
		for {
			if _, err := io.WriteString(c, bodyOfAbout(4096)); err != nil {
				return
			}
		}
	}()
	c.want("552 5.3.4")
	c.want("")
	f.wantClean()
}

func TestClientThatVanishesLeavesNothing(t *testing.T) {
	f := newFixture(t).serve()
	for _, send := range []string{"DATA\r\n" + bodyOfAbout(100), "DATA\r\n" + bodyOfAbout(1<<20), "BDAT 2000000 LAST\r\n" + bodyOfAbout(1<<20),
		"BDAT 10 LAST\r\n", "DATA\r\nx\r\n.", "RCPT TO"} {
		c := f.hello(customerRcpt)
		c.send(send)
		c.Close()
	}
	f.wantClean()
	if m := f.stored(); len(m) != 0 {
		t.Errorf("%d messages were stored", len(m))
	}
}

func TestLargeMessageWaitsInAFileAndIsStoredWhole(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxBodyMemory = 2 << 20
	f.serve()
	hold := make(chan struct{})
	f.hold = hold
	c := f.hello(customerRcpt)
	defer c.Close()
	body := bodyOfAbout(3 << 20)
	c.send(fmt.Sprintf("BDAT %d LAST\r\n%s", len(body), body))
	for {
		if files, memory := f.heldResources(); len(files) == 1 && memory == chunkBytes {
			break
		}
		time.Sleep(time.Millisecond)
	}
	close(hold)
	c.want("250 2.0.0 queued")
	if m := f.stored(); len(m) != 1 || !strings.HasSuffix(m[0].Body, body) {
		t.Error("the message changed")
	}
	c.cmd("QUIT", "221")
	f.wantClean()
	if f.counter("disk_buffered_total", "") != 1 {
		t.Error("not counted as spilled")
	}
}

func TestLeftoversAreRemovedAtStart(t *testing.T) {
	f := newFixture(t)
	check(t, f.disk.MkdirAll("data/tmp", 0o755))
	for _, name := range []string{"smtpd-1.body", "other"} {
		file, err := f.disk.Create("data/tmp/"+name, "")
		check(t, err)
		check(t, file.Close())
	}
	f.serve()
	if files, _ := f.heldResources(); len(files) != 1 || files[0] != "other" {
		t.Errorf("left: %v", files)
	}
}

func TestBodyMemoryIsBounded(t *testing.T) {
	f := newFixture(t)
	const limit = 1 << 20
	f.cfg.MaxBodyMemory, f.cfg.GreetWait, f.cfg.MaxPerAddress = limit, 0, 1000
	f.serve()
	var held []*client
	for range limit / chunkBytes { // each message holds one chunk
		c := f.hello(customerRcpt)
		defer c.Close()
		c.cmd("DATA", "354")
		held = append(held, c)
	}
	for f.srv.bodies.used.Load() < limit {
		time.Sleep(time.Millisecond)
	}
	c := f.hello(customerRcpt)
	defer c.Close()
	go c.send("DATA\r\n" + bodyOfAbout(200<<10) + ".\r\n")
	if r := c.reply(); strings.HasPrefix(r, "354") {
		c.want("452 4.3.1")
	}
	if used := f.srv.bodies.used.Load(); used > limit {
		t.Errorf("%d octets in use", used)
	}
	for _, c := range held {
		c.cmd(".", "250")
		c.Close()
	}
}

func TestPanicEndsOneSession(t *testing.T) {
	f := newFixture(t).serve()
	other := f.hello(customerRcpt)
	defer other.Close()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<>", "250")
	c.cmd("RCPT TO:<a@panic.example>", "421 4.3.0")
	c.want("")
	other.cmd("DATA", "354")
	other.cmd(".", "250")
	for _, send := range []string{"DATA\r\nx\r\n.\r\n", "BDAT 1 LAST\r\nx"} {
		c := f.hello()
		defer c.Close()
		c.cmd("MAIL FROM:<panic@world.example>", "250")
		c.cmd("RCPT TO:<a@customer.example>", "250")
		c.send(send)
		if strings.HasPrefix(send, "DATA") {
			c.want("354")
		}
		c.want("421 4.3.0")
		c.want("")
	}
	if f.panics() != 3 {
		t.Errorf("%v panics counted", f.panics())
	}
}

func TestTooManyErrorsEndTheSession(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxErrors, f.cfg.MaxRejected, f.cfg.MaxJunk, f.cfg.MaxMessages = 3, 2, 10, 2
	f.serve()
	c := f.hello()
	defer c.Close()
	for range 3 {
		c.cmd("NONSENSE", "500")
	}
	c.want("421 4.7.0 too many errors")
	c.want("")

	c = f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<>", "250")
	c.cmd("RCPT TO:<1@elsewhere.example>", "554")
	c.cmd("RCPT TO:<2@provider.example>", "550")
	c.cmd("RCPT TO:<3@provider.example>", "421 4.7.0 too many rejected")
	c.want("")

	c = f.hello()
	defer c.Close()
	for range 9 { // EHLO counted as the first junk command
		c.cmd("NOOP", "250")
	}
	c.cmd("NOOP", "421 4.7.0")
	c.want("")

	c = f.hello()
	defer c.Close()
	for range 2 {
		c.envelope(customerRcpt)
		c.cmd("DATA", "354")
		c.cmd(".", "250")
	}
	c.cmd("MAIL FROM:<>", "421 4.7.0 too many messages")
	c.want("")
}

func TestLongCommandLine(t *testing.T) {
	f := newFixture(t).serve()
	c := f.hello()
	defer c.Close()
	c.cmd("NOOP "+strings.Repeat("x", 4089), "250")
	c.cmd("NOOP "+strings.Repeat("x", 4090), "500 5.5.2")
	c.cmd("NOOP "+strings.Repeat("x", 20_000), "500 5.5.2")
	c.cmd("NOOP", "250")
	go io.WriteString(c, strings.Repeat("x", 1<<20))
	c.want("500 5.5.2")
	c.want("")
}
