package smtpd

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/metric"
)

func TestStopLetsAMessageFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait = 0 })
		idle := n.dial(t, "192.0.2.1").hello()
		busy := n.dial(t, "192.0.2.2").hello(customerRcpt)
		storing := n.dial(t, "192.0.2.3").hello(customerRcpt)
		defer idle.Close()
		defer busy.Close()
		defer storing.Close()
		busy.cmd("DATA", "354")
		busy.send("half a line")
		hold := make(chan struct{})
		f.mu.Lock()
		f.hold = hold
		f.mu.Unlock()
		storing.cmd("DATA", "354")
		storing.send(".\r\n")
		synctest.Wait()
		stopped := make(chan struct{})
		go func() {
			f.stop()
			close(stopped)
		}()
		idle.want("421 4.3.2")
		time.Sleep(f.cfg.StopTimeout - time.Millisecond)
		busy.send(" and the rest\r\n.\r\n")
		synctest.Wait()
		close(hold)
		busy.want("250 2.0.0 queued")
		storing.want("250 2.0.0 queued")
		busy.want("421 4.3.2")
		storing.want("421 4.3.2")
		<-stopped
		if len(f.stored()) != 2 {
			t.Error("not stored")
		}
	})
}

func TestStopDoesNotWaitForASlowMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait = 0 })
		c := n.dial(t, "192.0.2.1")
		defer c.Close()
		go io.Copy(io.Discard, c)
		c.send("EHLO c\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nDATA\r\nx")
		synctest.Wait()
		start := time.Now()
		f.stop()
		if d := time.Since(start); d != f.cfg.StopTimeout {
			t.Errorf("stopped after %s", d)
		}
		f.wantClean()
	})
}

func TestEnqueueOutlivesItsClientButNotItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait = 0 })
		f.hold = make(chan struct{})
		c := n.dial(t, "192.0.2.1")
		done := make(chan string)
		go func() {
			b, _ := io.ReadAll(c)
			done <- string(b)
		}()
		c.send("EHLO c\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nDATA\r\n.\r\n")
		start := time.Now()
		go func() {
			time.Sleep(time.Minute)
			c.Close()
		}()
		output := <-done
		if !strings.Contains(output, "<CR><LF>.<CR><LF>\r\n451 4.3.0") {
			t.Errorf("received %q", output)
		}
		if time.Since(start) != time.Minute {
			t.Error("the session ended early")
		}
		// If the client disconnects, the message is still stored and logged.
		c = n.dial(t, "192.0.2.1")
		go io.Copy(io.Discard, c)
		c.send("EHLO c\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nDATA\r\n.\r\n")
		synctest.Wait()
		c.Close()
		close(f.hold)
		synctest.Wait()
		if len(f.stored()) != 1 || !strings.Contains(f.log.String(), "msg=queued") {
			t.Error("not stored or not logged")
		}
	})
}

func TestPortInUseIsSaidClearly(t *testing.T) {
	f := newFixture(t).serve()
	taken := f.srv.Addrs()[0].String()
	x := newFixture(t)
	x.cfg.Listen = []string{"127.0.0.1:0", taken}
	s, err := New(x.cfg, Deps{Host: f.srv.deps.Host, TempDir: "tmp", Log: f.srv.log, Metrics: metric.New()})
	check(t, err)
	err = s.Listen()
	if err == nil || !strings.Contains(err.Error(), "smtpd.listen: cannot listen on "+taken) || !strings.Contains(err.Error(), "in use") {
		t.Errorf("got %v", err)
	}
}
