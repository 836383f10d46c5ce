package smtpd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

type scanFunc = func(context.Context, *scannedMessage) (string, error)

// newScanFixture returns a running fixture whose second listener runs scan. The MX listener scans nothing.
func newScanFixture(t *testing.T, scan scanFunc) *fixture {
	f := newFixture(t)
	f.cfg.MaxBodyMemory = 1 << 20
	l := newSecondListener()
	l.handler = acceptAllHandler{scan}
	f.addSecondListener(l, func(*Config) {})
	return f.serve()
}

// sendBDAT sends a message as a single BDAT chunk, without reading the reply.
func (c *client) sendBDAT(body string) { c.send(fmt.Sprintf("BDAT %d LAST\r\n%s", len(body), body)) }

// testBodies holds a message that is buffered in memory and another that spills to a file.
var testBodies = map[string]string{"in memory": bodyOfAbout(20 << 10), "in a file": bodyOfAbout(800 << 10)}

func TestScanHeadersArePrepended(t *testing.T) {
	const headers = "Authentication-Results: mx.example;\r\n\tspf=pass smtp.mailfrom=world.example\r\nX-Spam: no\r\n"
	for where, body := range testBodies {
		t.Run(where, func(t *testing.T) {
			var seen [4]string
			f := newScanFixture(t, func(_ context.Context, m *scannedMessage) (string, error) {
				read := func(i int) {
					b, err := io.ReadAll(m.open())
					if err != nil || int64(len(b)) != m.size {
						t.Errorf("read %d of %d octets: %v", len(b), m.size, err)
					}
					seen[i] = string(b)
				}
				read(0)
				var both sync.WaitGroup
				both.Go(func() { read(1) })
				both.Go(func() { read(2) })
				both.Wait()
				read(3)
				return headers, nil
			})
			c := f.dialAt(1).hello(customerRcpt)
			defer c.Close()
			c.sendBDAT(body)
			c.want("250 2.0.0 queued")
			for i, s := range seen {
				if !strings.HasPrefix(s, "Received: from client.example") || !strings.HasSuffix(s, "\r\n"+body) {
					t.Errorf("reading %d gave %d octets, and not the message", i, len(s))
				}
			}
			if m := f.stored(); len(m) != 1 || m[0].Body != headers+seen[0] {
				t.Error("what was stored is not what was found, and the message behind it")
			}
			mx := f.hello(customerRcpt)
			defer mx.Close()
			mx.sendBDAT(body)
			mx.want("250 2.0.0 queued")
			if m := f.stored(); len(m) != 2 || !strings.HasPrefix(m[1].Body, "Received: from client.example") {
				t.Error("the MX listener must store the message with nothing before its Received header")
			}
			c.cmd("QUIT", "221")
			mx.cmd("QUIT", "221")
			f.wantClean()
			if n := f.counter("disk_buffered_total", ""); (n > 0) != (where == "in a file") {
				t.Errorf("%v messages were in files", n)
			}
		})
	}
}

func TestScanCanRejectMessage(t *testing.T) {
	var headers string
	var scanErr error
	f := newScanFixture(t, func(context.Context, *scannedMessage) (string, error) { return headers, scanErr })
	c := f.dialAt(1).hello()
	defer c.Close()
	for _, tt := range []struct {
		headers string
		scanErr error
		want    string
	}{
		{"", reject(reasonRelay, 550, mail.Status{5, 7, 1}, "this is not wanted"), "550 5.7.1 this is not wanted"},
		{"X-Spam: yes\r\n", reject(reasonUnavailable, 451, mail.Status{4, 7, 1}, "come again"), "451 4.7.1 come again"},
		{"", mail.Fail(mail.Limit, "too many at once"), "451 4.3.2 too many at once"},
		{"", errors.New("secret detail"), "451 4.3.0 internal server error"},
		{"X-Spam: yes\r\n\r\n", nil, "451 4.3.0 internal server error"},
		{"X-Spam: " + strings.Repeat("y", maxPrependBytes) + "\r\n", nil, "451 4.3.0 internal server error"},
		{"", nil, "250 2.0.0 queued"},
	} {
		for _, body := range testBodies {
			headers, scanErr = tt.headers, tt.scanErr
			c.envelope(customerRcpt)
			c.sendBDAT(body)
			c.want(tt.want)
		}
	}
	if n := len(f.stored()); n != len(testBodies) {
		t.Errorf("%d messages are stored", n)
	}
	c.cmd("QUIT", "221")
	f.wantClean()
}

func TestScanPanicEndsOneSession(t *testing.T) {
	f := newScanFixture(t, func(_ context.Context, m *scannedMessage) (string, error) {
		if m.size > 1000 {
			panic("a bug in the rules")
		}
		return "", nil
	})
	other := f.dialAt(1).hello(customerRcpt)
	defer other.Close()
	for _, body := range testBodies {
		c := f.dialAt(1).hello(customerRcpt)
		defer c.Close()
		c.sendBDAT(body)
		c.want("421 4.3.0 internal server error")
		c.want("")
	}
	other.sendBDAT("x\r\n")
	other.want("250 2.0.0 queued")
	other.cmd("QUIT", "221")
	f.wantNoLeaks()
	if n := f.panics(); n != float64(len(testBodies)) || len(f.stored()) != 1 {
		t.Errorf("%v panics, %d messages are stored", n, len(f.stored()))
	}
}

func TestWhatIsAddedAreHeaderFields(t *testing.T) {
	for s, want := range map[string]bool{
		"": true, "A: b\r\n": true, "A: b\r\n\tc\r\n D: e\r\nReceived: f\r\n": true,
		"A: b": false, "A: b\n": false, "A: b\r\nc\r\n": false, "A: b\rC: d\r\n": false, "A: b\x00\r\n": false,
		"\r\n": false, "A: b\r\n\r\n": false, " a: b\r\n": false, "From a\r\n": false, "a b: c\r\n": false,
	} {
		if isHeaderBlock(s) != want {
			t.Errorf("%q: %v", s, !want)
		}
	}
}

// Otherwise the command would be too large for the Raft log, and the message would be rejected permanently.
func TestFieldsForHundredsOfCustomersFitIntoACommand(t *testing.T) {
	const deliveredTo = "Delivered-To: all@customer.example\r\n"
	m := routedMessage{copies: make([]spool.Copy, 1000)}
	for i := range m.copies {
		m.copies[i] = spool.Copy{PrependHeaders: strings.Repeat("A: b\r\n", 2000), SkipBytes: 100, QuarantineLimit: 7}
	}
	m.copies[999].PrependHeaders = deliveredTo + m.copies[999].PrependHeaders
	first, last := m.copies[0], spool.Copy{PrependHeaders: deliveredTo, QuarantineLimit: 7}
	if n := m.limitHeaders(); n == 0 || n > maxTotalPrependBytes || m.copies[0] != first || m.copies[999] != last {
		t.Errorf("%d octets are left; the last copy is %+v", n, m.copies[999])
	}
}

// newSimulatedScanFixture returns a fixture on an in-memory network whose MX listener runs scan, and a client that
// has sent a message.
func newSimulatedScanFixture(t *testing.T, scan scanFunc) (*fixture, *client) {
	f, n := newFixture(t), newPipeNet()
	f.net, f.cfg.GreetWait = n, 0
	f.beforeListen = func(s *Server) { s.listeners[0].handler = acceptAllHandler{scan} }
	f.serve()
	c := n.dial(t, "192.0.2.1").hello(customerRcpt)
	c.sendBDAT("x: y\r\n")
	return f, c
}

// The timeout applies both to a scan that blocks and to a scan that reads forever.
func TestScanTimesOut(t *testing.T) {
	for name, scan := range map[string]scanFunc{
		"waits": func(ctx context.Context, _ *scannedMessage) (string, error) {
			<-ctx.Done()
			return "", ctx.Err()
		},
		"reads": func(_ context.Context, m *scannedMessage) (string, error) {
			for {
				if _, err := io.Copy(io.Discard, m.open()); err != nil {
					return "", err
				}
				time.Sleep(time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				f, c := newSimulatedScanFixture(t, scan)
				defer c.Close()
				time.Sleep(scanTimeout / 2) // want waits only one minute
				c.want("451 4.3.0 the message could not be stored in time")
				if d := time.Since(start); d < scanTimeout || d > scanTimeout+time.Second {
					t.Errorf("answered after %s", d)
				}
				c.cmd("QUIT", "221")
				if len(f.stored()) != 0 {
					t.Error("it was stored all the same")
				}
				f.wantClean()
			})
		})
	}
}

func TestScanOutlivesClientButNotServer(t *testing.T) {
	scan := func(ctx context.Context, _ *scannedMessage) (string, error) {
		select {
		case <-time.After(scanTimeout / 2):
			return "X-Spam: no\r\n", nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	synctest.Test(t, func(t *testing.T) {
		f, c := newSimulatedScanFixture(t, scan)
		synctest.Wait()
		c.Close()
		time.Sleep(scanTimeout)
		if m := f.stored(); len(m) != 1 || !strings.HasPrefix(m[0].Body, "X-Spam: no\r\nReceived:") {
			t.Errorf("stored %v", m)
		}
		f.wantClean()
	})
	synctest.Test(t, func(t *testing.T) {
		f, c := newSimulatedScanFixture(t, scan)
		defer c.Close()
		synctest.Wait()
		start := time.Now()
		go f.stop()
		c.want("451 4.3.0")
		c.want("421 4.3.2 this server is shutting down")
		if d := time.Since(start); d != f.cfg.StopTimeout {
			t.Errorf("answered after %s", d)
		}
		if len(f.stored()) != 0 {
			t.Error("it was stored all the same")
		}
		f.wantClean()
	})
}

// A message's buffer is reused as soon as the message is stored.
func TestMessageIsUnreadableAfterScan(t *testing.T) {
	readers := make(chan [2]io.Reader, 1)
	f := newScanFixture(t, func(_ context.Context, m *scannedMessage) (string, error) {
		begun := m.open()
		_, err := io.CopyN(io.Discard, begun, 10)
		readers <- [2]io.Reader{begun, m.open()}
		return "", err
	})
	c := f.dialAt(1).hello(customerRcpt)
	defer c.Close()
	c.sendBDAT(bodyOfAbout(1000))
	c.want("250 2.0.0 queued")
	for _, r := range <-readers {
		if n, err := r.Read(make([]byte, 100)); n != 0 || err == nil || err == io.EOF {
			t.Errorf("read %d octets, %v", n, err)
		}
	}
}
