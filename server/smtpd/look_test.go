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

type lookFunc = func(context.Context, *message) (string, error)

// looking is a server whose second listener has these looks at messages; the edge has none.
func looking(t *testing.T, look lookFunc) *world {
	w := newWorld(t)
	w.cfg.MaxBodyMemory = 1 << 20
	l := beside()
	l.rules = anywhere{look}
	w.besideTheEdge(l, func(*Config) {})
	return w.serve()
}

// sendWhole hands over a message in one piece, for recipients that were accepted.
func (c *client) sendWhole(body string) { c.send(fmt.Sprintf("BDAT %d LAST\r\n%s", len(body), body)) }

// waiting are a message that waits in memory and one that waits in a file.
var waiting = map[string]string{"in memory": lines(20 << 10), "in a file": lines(800 << 10)}

func TestWhatALookFindsGoesInFrontOfTheMessage(t *testing.T) {
	const found = "Authentication-Results: mx.example;\r\n\tspf=pass smtp.mailfrom=world.example\r\nX-Spam: no\r\n"
	for where, body := range waiting {
		t.Run(where, func(t *testing.T) {
			var seen [4]string
			w := looking(t, func(_ context.Context, m *message) (string, error) {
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
				return found, nil
			})
			c := w.dialAt(1).hello(jansen)
			defer c.Close()
			c.sendWhole(body)
			c.want("250 2.0.0 queued")
			for i, s := range seen {
				if !strings.HasPrefix(s, "Received: from client.example") || !strings.HasSuffix(s, "\r\n"+body) {
					t.Errorf("reading %d gave %d octets, and not the message", i, len(s))
				}
			}
			if m := w.stored(); len(m) != 1 || m[0].Body != found+seen[0] {
				t.Error("what was stored is not what was found, and the message behind it")
			}
			edge := w.hello(jansen)
			defer edge.Close()
			edge.sendWhole(body)
			edge.want("250 2.0.0 queued")
			if m := w.stored(); len(m) != 2 || !strings.HasPrefix(m[1].Body, "Received: from client.example") {
				t.Error("the edge has added something")
			}
			c.say("QUIT", "221")
			edge.say("QUIT", "221")
			w.nothingLeft()
			if n := w.counter("spilled_total", ""); (n > 0) != (where == "in a file") {
				t.Errorf("%v messages were in files", n)
			}
		})
	}
}

func TestALookMayRefuseAMessage(t *testing.T) {
	var found string
	var fault error
	w := looking(t, func(context.Context, *message) (string, error) { return found, fault })
	c := w.dialAt(1).hello()
	defer c.Close()
	for _, tt := range []struct {
		found string
		fault error
		want  string
	}{
		{"", refuse(reasonRelay, 550, mail.Status{5, 7, 1}, "this is not wanted"), "550 5.7.1 this is not wanted"},
		{"X-Spam: yes\r\n", refuse(reasonUnavailable, 451, mail.Status{4, 7, 1}, "come again"), "451 4.7.1 come again"},
		{"", mail.Fail(mail.Limit, "too many at once"), "451 4.3.2 too many at once"},
		{"", errors.New("secret detail"), "451 4.3.0 internal server error"},
		{"X-Spam: yes\r\n\r\n", nil, "451 4.3.0 internal server error"},
		{"X-Spam: " + strings.Repeat("y", maxFields) + "\r\n", nil, "451 4.3.0 internal server error"},
		{"", nil, "250 2.0.0 queued"},
	} {
		for _, body := range waiting {
			found, fault = tt.found, tt.fault
			c.envelope(jansen)
			c.sendWhole(body)
			c.want(tt.want)
		}
	}
	if n := len(w.stored()); n != len(waiting) {
		t.Errorf("%d messages are stored", n)
	}
	c.say("QUIT", "221")
	w.nothingLeft()
}

func TestAPanicOfALookEndsOneSession(t *testing.T) {
	w := looking(t, func(_ context.Context, m *message) (string, error) {
		if m.size > 1000 {
			panic("a bug in the rules")
		}
		return "", nil
	})
	other := w.dialAt(1).hello(jansen)
	defer other.Close()
	for _, body := range waiting {
		c := w.dialAt(1).hello(jansen)
		defer c.Close()
		c.sendWhole(body)
		c.want("421 4.3.0 internal server error")
		c.want("")
	}
	other.sendWhole("x\r\n")
	other.want("250 2.0.0 queued")
	other.say("QUIT", "221")
	w.nothingHeld()
	if n := w.panics(); n != float64(len(waiting)) || len(w.stored()) != 1 {
		t.Errorf("%v panics, %d messages are stored", n, len(w.stored()))
	}
}

func TestWhatIsAddedAreHeaderFields(t *testing.T) {
	for s, want := range map[string]bool{
		"": true, "A: b\r\n": true, "A: b\r\n\tc\r\n D: e\r\nReceived: f\r\n": true,
		"A: b": false, "A: b\n": false, "A: b\r\nc\r\n": false, "A: b\rC: d\r\n": false, "A: b\x00\r\n": false,
		"\r\n": false, "A: b\r\n\r\n": false, " a: b\r\n": false, "From a\r\n": false, "a b: c\r\n": false,
	} {
		if areFields(s) != want {
			t.Errorf("%q: %v", s, !want)
		}
	}
}

// Else the log would have no room for the message, and refuse it for good.
func TestFieldsForHundredsOfCustomersFitIntoACommand(t *testing.T) {
	f := sifted{copies: make([]spool.Copy, 1000)}
	for i := range f.copies {
		f.copies[i] = spool.Copy{PrependHeaders: strings.Repeat("A: b\r\n", 2000), SkipBytes: 100, QuarantineLimit: 7}
	}
	first, last := f.copies[0], spool.Copy{QuarantineLimit: 7}
	if n := f.fit(); n == 0 || n > allFields || f.copies[0] != first || f.copies[999] != last {
		t.Errorf("%d octets are left; the last copy is %+v", n, f.copies[999])
	}
}

// lookingInABubble is a server on a made-up network and clock whose edge looks at messages,
// and a client that has sent one.
func lookingInABubble(t *testing.T, look lookFunc) (*world, *client) {
	w, n := newWorld(t), newPipeNet()
	w.net, w.cfg.GreetWait = n, 0
	w.made = func(s *Server) { s.listeners[0].rules = anywhere{look} }
	w.serve()
	c := n.dial(t, "192.0.2.1").hello(jansen)
	c.sendWhole("x: y\r\n")
	return w, c
}

// Rules that wait, and rules that only read on and on, have the same time.
func TestALookEndsInTime(t *testing.T) {
	for name, look := range map[string]lookFunc{
		"waits": func(ctx context.Context, _ *message) (string, error) {
			<-ctx.Done()
			return "", ctx.Err()
		},
		"reads": func(_ context.Context, m *message) (string, error) {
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
				began := time.Now()
				w, c := lookingInABubble(t, look)
				defer c.Close()
				time.Sleep(lookTime / 2) // want is patient for a minute
				c.want("451 4.3.0 the message could not be stored in time")
				if d := time.Since(began); d < lookTime || d > lookTime+time.Second {
					t.Errorf("answered after %s", d)
				}
				c.say("QUIT", "221")
				if len(w.stored()) != 0 {
					t.Error("it was stored all the same")
				}
				w.nothingLeft()
			})
		})
	}
}

func TestALookOutlivesItsClientButNotItsServer(t *testing.T) {
	look := func(ctx context.Context, _ *message) (string, error) {
		select {
		case <-time.After(lookTime / 2):
			return "X-Spam: no\r\n", nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	synctest.Test(t, func(t *testing.T) {
		w, c := lookingInABubble(t, look)
		synctest.Wait()
		c.Close()
		time.Sleep(lookTime)
		if m := w.stored(); len(m) != 1 || !strings.HasPrefix(m[0].Body, "X-Spam: no\r\nReceived:") {
			t.Errorf("stored %v", m)
		}
		w.nothingLeft()
	})
	synctest.Test(t, func(t *testing.T) {
		w, c := lookingInABubble(t, look)
		defer c.Close()
		synctest.Wait()
		began := time.Now()
		go w.stop()
		c.want("451 4.3.0")
		c.want("421 4.3.2 this server is shutting down")
		if d := time.Since(began); d != w.cfg.StopTimeout {
			t.Errorf("answered after %s", d)
		}
		if len(w.stored()) != 0 {
			t.Error("it was stored all the same")
		}
		w.nothingLeft()
	})
}

// The memory of a message is that of the next one as soon as it is stored.
func TestNobodyReadsAMessageAfterTheLook(t *testing.T) {
	left := make(chan [2]io.Reader, 1)
	w := looking(t, func(_ context.Context, m *message) (string, error) {
		begun := m.open()
		_, err := io.CopyN(io.Discard, begun, 10)
		left <- [2]io.Reader{begun, m.open()}
		return "", err
	})
	c := w.dialAt(1).hello(jansen)
	defer c.Close()
	c.sendWhole(lines(1000))
	c.want("250 2.0.0 queued")
	for _, r := range <-left {
		if n, err := r.Read(make([]byte, 100)); n != 0 || err == nil || err == io.EOF {
			t.Errorf("read %d octets, %v", n, err)
		}
	}
}
