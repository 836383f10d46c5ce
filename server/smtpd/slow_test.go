package smtpd

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Storing pipelined messages can be slow. The reply to the first must not wait for the next, or the client would
// time out and resend it.
func TestOneMessageIsAnsweredBeforeTheNextIsStored(t *testing.T) {
	f := newFixture(t).serve()
	hold := make(chan struct{}, 1)
	hold <- struct{}{}
	f.mu.Lock()
	f.hold = hold
	f.mu.Unlock()
	c := f.hello()
	defer c.Close()
	one := "MAIL FROM:<>\r\nRCPT TO:<" + customerRcpt + ">\r\nBDAT 1 LAST\r\nx"
	c.send(one + one)
	for _, want := range []string{"250 2.1.0", "250 2.1.5", "250 2.0.0 queued", "250 2.1.0", "250 2.1.5"} {
		c.want(want)
	}
	if n := len(f.stored()); n != 1 {
		t.Errorf("%d messages are stored", n)
	}
	close(hold)
	c.want("250 2.0.0 queued")
}

// After stop_timeout, a connection stays open only while its message is being stored. The client gets that reply,
// but pipelined commands are not started.
func TestStopAnswersForAMessageThatIsBeingStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait = 0 })
		f.hold = make(chan struct{})
		c := n.dial(t, "192.0.2.1")
		c.want("220")
		next := "MAIL FROM:<>\r\nRCPT TO:<" + customerRcpt + ">\r\nBDAT %d LAST\r\nx"
		c.send("EHLO c\r\n" + fmt.Sprintf(next, 1) + fmt.Sprintf(next, 9))
		synctest.Wait()
		start := time.Now()
		go func() {
			time.Sleep(f.cfg.StopTimeout + 5*time.Second)
			close(f.hold)
		}()
		go f.stop()
		for _, want := range []string{"250", "250 2.1.0", "250 2.1.5", "250 2.0.0 queued", "421 4.3.2", ""} {
			c.want(want)
		}
		if d := time.Since(start); d != f.cfg.StopTimeout+5*time.Second {
			t.Errorf("ended after %s", d)
		}
		if got := f.stored(); len(got) != 1 || !strings.HasSuffix(got[0].Body, "\r\nx") {
			t.Errorf("stored %d messages", len(got))
		}
		f.wantClean()
	})
}

// Clients that stall mid-message must not block other mail.
func TestUnfinishedMessagesLeaveMemoryToOthers(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxBodyMemory, f.cfg.GreetWait = 1<<20, 0
	f.serve()
	var slow []*client
	for range 8 {
		c := f.hello(customerRcpt)
		defer c.Close()
		c.cmd("DATA", "354")
		c.send(bodyOfAbout(250 << 10))
		slow = append(slow, c)
	}
	for end := time.Now().Add(time.Minute); f.counter("disk_buffered_total", "") < 4 && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	c := f.hello(customerRcpt)
	defer c.Close()
	c.cmd("DATA", "354")
	c.cmd("x\r\n.", "250")
	for _, c := range slow {
		c.cmd(".", "250")
		c.cmd("QUIT", "221")
	}
	c.cmd("QUIT", "221")
	for _, m := range f.stored() {
		if !strings.HasSuffix(m.Body, "\r\nx\r\n") && !strings.HasSuffix(m.Body, bodyOfAbout(250<<10)) {
			t.Errorf("a message of %d octets changed", len(m.Body))
		}
	}
	f.wantClean()
}
