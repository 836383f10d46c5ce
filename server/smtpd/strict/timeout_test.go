package strict

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// withFakeClock runs test with a new fixture in a synctest bubble.
func withFakeClock(t *testing.T, test func(t *testing.T, fx *fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t)) })
}

func TestSlowClientsAreHungUpOn(t *testing.T) {
	for _, tt := range []struct {
		name, first      string
		minWait, maxWait time.Duration
	}{
		{"silent", "", 5 * time.Minute, 5 * time.Minute},
		{"a command octet by octet", hello, 5 * time.Minute, 5 * time.Minute},
		{"a message octet by octet", hello + envelope + "DATA\r\n", 5 * time.Minute, 6 * time.Minute},
		{"a chunk octet by octet", hello + envelope + "BDAT 9999\r\n", 5 * time.Minute, 6 * time.Minute},
		{"a refused chunk octet by octet", hello + "BDAT 9999\r\n", 5 * time.Minute, 6 * time.Minute},
		{"chunks of an octet", hello + envelope + "BDAT 1\r\nx", 5 * time.Minute, 6 * time.Minute},
		{"chunks behind a refused one", hello + "BDAT 1\r\nx", 5 * time.Minute, 6 * time.Minute},
		{"silent between chunks", hello + envelope + "BDAT 1\r\nx", 5 * time.Minute, 5 * time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T, fx *fixture) {
				c := fx.dial(t)
				start := time.Now()
				more := "x"
				if strings.HasPrefix(tt.name, "chunks ") {
					more = "BDAT 1\r\nx"
				}
				go func() {
					io.WriteString(c.Conn, tt.first)
					for tt.first != "" && !strings.HasPrefix(tt.name, "silent") {
						if _, err := io.WriteString(c.Conn, more); err != nil {
							return
						}
						time.Sleep(20 * time.Second)
					}
				}()
				replies, _ := io.ReadAll(c.in)
				if d := time.Since(start); d < tt.minWait || d > tt.maxWait {
					t.Errorf("ended after %s", d)
				}
				if !strings.HasSuffix(string(replies), "421 4.4.2 timeout; closing the connection\r\n") {
					t.Errorf("received %q", replies)
				}
				time.Sleep(time.Minute) // let the client goroutine exit
			})
		})
	}
}

// The idle timeout starts at the last command, however closely that followed the previous one.
func TestAClientMayBeSilentForTheWholeWait(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		c := fx.dial(t)
		c.send(hello, "250")
		time.Sleep(30 * time.Second)
		c.send("NOOP\r\n", "250")
		time.Sleep(5*time.Minute - time.Second)
		c.send("NOOP\r\n", "250")
		start := time.Now()
		c.expect("421 4.4.2")
		if d := time.Since(start); d != 5*time.Minute {
			t.Errorf("hung up on after %s", d)
		}
		c.expect("")
	})
}

func TestASteadyClientMayTakeItsTime(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		fx.cfg.MaxMessage = 1 << 20
		c := fx.dial(t)
		c.send(hello, "250")
		c.send("MAIL FROM:<>\r\n", "250")
		c.send("RCPT TO:<d@e.example>\r\n", "250")
		c.send("DATA\r\n", "354")
		for range 20 {
			time.Sleep(time.Minute)
			for range 400 {
				io.WriteString(c.Conn, strings.Repeat("x", 98)+"\r\n")
			}
		}
		c.send(".\r\n", "250")
	})
}

func TestSessionsEndAtTheirTimeout(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		start := time.Now()
		c := fx.dial(t)
		for time.Since(start) < 2*time.Hour-time.Minute {
			c.send("NOOP\r\n", "250")
			time.Sleep(4 * time.Minute)
		}
		c.expect("421 4.4.2")
		c.expect("")
		if d := time.Since(start); d != 2*time.Hour {
			t.Errorf("ended after %s", d)
		}
	})
}

func TestEarlyTalkersAreRefused(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		clientConn, serverConn := net.Pipe()
		c := New(serverConn, &fx.cfg, &fx.pool, fx)
		start := time.Now()
		if err := c.CheckEarlyTalker(time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("a client that waits: %v after %s", err, time.Since(start))
		}
		fx.listener.queue <- c
		in := io.LimitReader(clientConn, 4)
		if b, _ := io.ReadAll(in); string(b) != "220 " {
			t.Errorf("received %q", b)
		}
		clientConn.Close()

		for _, unread := range []bool{true, false} {
			clientConn, serverConn = net.Pipe()
			c = New(serverConn, &fx.cfg, &fx.pool, fx)
			if unread {
				c.Unread([]byte("EHLO spam\r\n"))
			} else {
				go io.WriteString(clientConn, "EHLO spam\r\n")
			}
			var f *Fault
			if err := c.CheckEarlyTalker(time.Second); !errors.As(err, &f) || f.Cause != CauseEarlyTalker {
				t.Errorf("a client that does not wait: %v", err)
			}
			go c.Close()
			if b, _ := io.ReadAll(clientConn); string(b) != "554 5.5.1 protocol error: data sent before the greeting\r\n" {
				t.Errorf("received %q", b)
			}
			synctest.Wait()
		}
		clientConn, serverConn = net.Pipe()
		c = New(serverConn, &fx.cfg, &fx.pool, fx)
		clientConn.Close()
		if err := c.CheckEarlyTalker(time.Second); err != ErrDisconnected {
			t.Errorf("a client that leaves: %v", err)
		}
		c.Close()
	})
}

func TestStopWaitsForMessagesAndForNothingElse(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		pipe := func(input string) (net.Conn, *Conn) {
			clientConn, serverConn := net.Pipe()
			c := fx.serve(serverConn)
			go io.WriteString(clientConn, input)
			return clientConn, c
		}
		idle, a := pipe(hello)
		busy, b := pipe(hello + envelope + "DATA\r\nx\r\n")
		between, c := pipe(hello + envelope + "BDAT 1\r\nx")
		replies := make(chan [2]string, 3)
		for name, conn := range map[string]net.Conn{"idle": idle, "busy": busy, "between": between} {
			go func() {
				b, _ := io.ReadAll(conn)
				replies <- [2]string{name, string(b)}
			}()
		}
		synctest.Wait()
		for _, c := range []*Conn{a, b, c} {
			c.Stop()
		}
		const bye = "421 4.3.2 this server is shutting down; try again soon\r\n"
		for range 2 {
			if h := <-replies; h[0] == "busy" || !strings.HasSuffix(h[1], bye) {
				t.Errorf("%s received %q", h[0], h[1])
			}
		}
		io.WriteString(busy, "y\r\n.\r\n")
		if h := <-replies; !strings.HasSuffix(h[1], "250 2.0.0 OK: queued\r\n"+bye) {
			t.Errorf("received %q", h[1])
		}
		if got := fx.bodies(); len(got) != 1 || got[0] != "x\r\ny\r\n" {
			t.Errorf("kept %q", got)
		}
	})
}

func TestFinishWaitsForNoMessage(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		clientConn, serverConn := net.Pipe()
		c := fx.serve(serverConn)
		go io.WriteString(clientConn, hello+envelope+"DATA\r\nx\r\n")
		replies := make(chan string)
		go func() {
			b, _ := io.ReadAll(clientConn)
			replies <- string(b)
		}()
		synctest.Wait()
		start := time.Now()
		c.Finish()
		if h := <-replies; !strings.HasSuffix(h, "\r\n421 4.3.2 this server is shutting down; try again soon\r\n") || time.Since(start) > 0 {
			t.Errorf("received %q after %s", h, time.Since(start))
		}
		if got := fx.bodies(); len(got) > 0 {
			t.Errorf("kept %q", got)
		}
	})
}

func TestAbortEndsEvenAMessage(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		clientConn, serverConn := net.Pipe()
		c := fx.serve(serverConn)
		go io.Copy(io.Discard, clientConn)
		io.WriteString(clientConn, hello+envelope+"DATA\r\nx\r\n")
		synctest.Wait()
		c.Abort()
		synctest.Wait()
		if len(fx.bodies()) > 0 || len(fx.panics) > 0 {
			t.Errorf("kept %q, panics %v", fx.bodies(), fx.panics)
		}
	})
}

// go-smtp's server closes connections from another goroutine.
func TestCloseFromOutside(t *testing.T) {
	withFakeClock(t, func(t *testing.T, fx *fixture) {
		clientConn, serverConn := net.Pipe()
		c := fx.serve(serverConn)
		go io.Copy(io.Discard, clientConn)
		io.WriteString(clientConn, hello+envelope+"DATA\r\nx\r\n")
		synctest.Wait()
		check(t, c.Close())
		synctest.Wait()
		if _, err := c.Read(nil); err == nil {
			t.Error("a closed connection can be read")
		}
	})
}
