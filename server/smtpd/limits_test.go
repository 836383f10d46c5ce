package smtpd

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	proxyproto "github.com/pires/go-proxyproto"

	"bsmtpd/server/smtpd/strict"
)

func TestConnectionLimits(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxConnections, f.cfg.MaxPerAddress = 3, 2
	f.serve()
	a, b := f.dial(), f.dial()
	a.want("220")
	b.want("220")
	c := f.dial()
	c.want("421 4.7.0 mx.example too many connections from 127.0.0.1")
	c.want("")
	a.Close()
	for f.srv.conns.Len() > 1 {
		time.Sleep(time.Millisecond)
	}
	d := f.dial()
	d.want("220")
	for _, c := range []*client{b, c, d} {
		c.Close()
	}
}

func TestLimiterCountsIPv6NetworkAsOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(c *Config) { c.MaxPerAddress, c.MaxConnections, c.GreetWait = 2, 3, 0 })
		for _, from := range []string{"2001:db8::1", "2001:db8::2"} {
			c := n.dial(t, from)
			c.want("220")
			defer c.Close()
		}
		c := n.dial(t, "2001:db8::3")
		c.want("421 4.7.0 mx.example too many connections from 2001:db8::3")
		synctest.Wait()
		c = n.dial(t, "2001:db8:0:1::1")
		c.want("220")
		defer c.Close()
		synctest.Wait()
		c = n.dial(t, "192.0.2.1")
		c.want("421 4.7.0 mx.example too many connections;")
		synctest.Wait()
		if f.counter("connections_total", connBusy) != 1 || f.counter("connections_total", connBusyAddress) != 1 {
			t.Error("not counted")
		}
	})
}

func TestIdleConnectionIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(c *Config) { c.MaxConnections, c.GreetWait = 4, 0 })
		greeted := func(from string) *client {
			c := n.dial(t, from)
			t.Cleanup(func() { c.Close() })
			c.want("220")
			return c
		}
		one, first := greeted("192.0.2.1"), greeted("198.51.100.1")
		time.Sleep(time.Second)
		second, relay := greeted("198.51.100.1"), greeted("203.0.113.1")
		n.dial(t, "192.0.2.7").want("421 4.7.0 mx.example too many connections; try again later") // no connection is idle yet
		time.Sleep(idleAfter)
		relay.cmd("EHLO relay", "250")
		relay.envelope(customerRcpt)
		relay.cmd("DATA", "354")
		synctest.Wait()

		greeted("192.0.2.8") // evicts the older of the two idle connections from one address
		first.want("421 4.7.0 too many connections; closing this idle connection")
		greeted("192.0.2.9") // now no address has more than one
		one.want("421 4.7.0 too many")
		greeted("192.0.2.10")
		second.want("421 4.7.0 too many")
		n.dial(t, "192.0.2.11").want("421 4.7.0 mx.example too many connections; try again later") // an active connection is not evicted
		relay.cmd(".", "250")
		synctest.Wait()
		if got := f.srv.conns.Len(); got != 4 {
			t.Errorf("%d connections including the evicted ones, want 4", got)
		}
	})
}

// newSimulatedFixture returns a running fixture on an in-memory network, for use in a synctest bubble.
func newSimulatedFixture(t *testing.T, change func(*Config)) (*fixture, *pipeNet) {
	f := newFixture(t)
	n := newPipeNet()
	f.net = n
	change(&f.cfg)
	f.serve()
	return f, n
}

func TestEarlyTalkerIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, n := newSimulatedFixture(t, func(*Config) {})
		start := time.Now()
		polite := n.dial(t, "192.0.2.1")
		defer polite.Close()
		polite.want("220")
		if d := time.Since(start); d != 500*time.Millisecond {
			t.Errorf("greeted after %s", d)
		}
		private := n.dial(t, "10.1.2.3")
		defer private.Close()
		start = time.Now()
		private.want("220")
		if time.Since(start) != 0 {
			t.Error("a private network waited for its greeting")
		}
		earlyTalker := n.dial(t, "192.0.2.2")
		defer earlyTalker.Close()
		go earlyTalker.Write([]byte("EHLO spam\r\n"))
		earlyTalker.want("554 5.5.1 protocol error: data sent before the greeting")
		earlyTalker.want("")
		synctest.Wait()
		if f.counter("connections_total", connPregreet) != 1 || f.counter("refused_total", string(strict.CauseEarlyTalker)) != 1 {
			t.Error("not counted")
		}
	})
}

func TestSlowLorisIsHungUpOn(t *testing.T) {
	for _, tt := range []struct {
		name  string
		first string
		after time.Duration // maximum duration of the session
		least time.Duration
	}{
		{"silent", "", 5*time.Minute + time.Second, 5 * time.Minute},
		{"a command octet by octet", "EHLO client.example\r\n", 5*time.Minute + time.Second, 5 * time.Minute},
		{"a message octet by octet", "EHLO c\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nDATA\r\n", 6 * time.Minute, 5 * time.Minute},
		{"a chunk octet by octet", "EHLO c\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nBDAT 9999\r\n", 6 * time.Minute, 5 * time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait = 0 })
				c := n.dial(t, "192.0.2.1")
				defer c.Close()
				start := time.Now()
				var output bytes.Buffer
				done := make(chan struct{})
				go func() {
					defer close(done)
					io.Copy(&output, c)
				}()
				if tt.first != "" {
					c.send(tt.first)
					go func() {
						for {
							if _, err := c.Write([]byte("x")); err != nil {
								return
							}
							time.Sleep(20 * time.Second)
						}
					}()
				}
				<-done
				if d := time.Since(start); d < tt.least || d > tt.after {
					t.Errorf("ended after %s", d)
				}
				if !strings.HasSuffix(output.String(), "421 4.4.2 timeout; closing the connection\r\n") {
					t.Errorf("received %q", output.String())
				}
				synctest.Wait()
				time.Sleep(time.Minute)
				f.wantClean()
			})
		})
	}
}

func TestSessionEndsAtItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait, c.MaxJunk = 0, 1e6 })
		c := n.dial(t, "192.0.2.1")
		defer c.Close()
		start := time.Now()
		c.want("220")
		for {
			time.Sleep(30 * time.Second)
			go c.Write([]byte("NOOP\r\n"))
			if r := c.reply(); !strings.HasPrefix(r, "250") {
				break
			}
		}
		if d := time.Since(start); d < 2*time.Hour || d > 2*time.Hour+time.Minute {
			t.Errorf("ended after %s", d)
		}
	})
}

func TestProxyHeaderGivesTheTrueClient(t *testing.T) {
	src := &net.TCPAddr{IP: net.ParseIP("192.0.2.7"), Port: 4321}
	dst := &net.TCPAddr{IP: net.ParseIP("198.51.100.1"), Port: 25}
	v2, err := proxyproto.HeaderProxyFromAddrs(2, src, dst).Format()
	check(t, err)
	for name, header := range map[string]string{
		"v1": "PROXY TCP4 192.0.2.7 198.51.100.1 4321 25\r\n", "v2": string(v2),
		"v1 with mixed address families": "PROXY TCP6 ::ffff:192.0.2.7 198.51.100.1 4321 25\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, n := newSimulatedFixture(t, func(c *Config) { c.Proxies = []string{"127.0.0.0/8"} })
				c := n.dial(t, "127.0.0.1")
				defer c.Close()
				c.send(header)
				c.want("220")
				c.cmd("EHLO client", "250")
				c.envelope(customerRcpt)
				c.cmd("DATA", "354")
				c.cmd(".", "250")
				if m := f.stored(); !strings.Contains(m[0].Body, "from client ([192.0.2.7])") {
					t.Error(m[0].Body)
				}
				earlyTalker := n.dial(t, "127.0.0.1")
				defer earlyTalker.Close()
				earlyTalker.send(header + "EHLO spam\r\n")
				earlyTalker.want("554 5.5.1")
			})
		})
	}
}

func TestProxyHeaderIsRequiredOnlyOfProxies(t *testing.T) {
	f := newFixture(t)
	f.cfg.Proxies = []string{"127.0.0.1"}
	f.serve()
	c := f.dial()
	defer c.Close()
	c.send("EHLO client\r\n")
	c.want("")
	for f.counter("connections_total", connBadProxy) != 1 {
		time.Sleep(time.Millisecond)
	}
	health := f.dial() // the load balancer's health check
	defer health.Close()
	health.send("PROXY UNKNOWN\r\n")
	health.want("220")

}

// A load balancer sends PROXY headers but is missing from smtpd.proxies. Its clients must get a temporary failure
// that names the cause.
func TestUnconfiguredBalancerGetsTemporaryFailure(t *testing.T) {
	v2, err := proxyproto.HeaderProxyFromAddrs(2, &net.TCPAddr{IP: net.ParseIP("192.0.2.7"), Port: 4321}, &net.TCPAddr{IP: net.ParseIP("198.51.100.1"), Port: 25}).Format()
	check(t, err)
	for _, header := range []string{"PROXY TCP4 192.0.2.7 198.51.100.1 4321 25\r\n", string(v2)} {
		synctest.Test(t, func(t *testing.T) {
			_, n := newSimulatedFixture(t, func(*Config) {})
			for from, first := range map[string]string{"10.1.2.3": "220", "192.0.2.1": ""} { // private addresses skip the pregreet delay
				c := n.dial(t, from)
				go c.Write([]byte(header))
				if first != "" {
					c.want(first)
				}
				c.want("421 4.3.5 this load balancer is not configured in smtpd.proxies")
				c.want("")
				c.Close()
			}
		})
	}
}
