package delivery

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/spool"
)

// shortBody ends before its time.
type shortBody struct {
	io.Reader
	io.Closer
}

// TestBodyThatEndsEarlyCostsOnlyItsOwnMessage: those that were sent before it and are
// not answered yet must not be sent again, and those behind it have a connection of
// their own.
func TestBodyThatEndsEarlyCostsOnlyItsOwnMessage(t *testing.T) {
	for _, name := range []string{"chunking", "pipelining", "plain"} {
		t.Run(name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				w.stop()
				rows := &shortRows{Rows: w.pusher.Rows}
				w.pusher.Rows = rows
				w.ended = make(chan struct{})
				w.start()
				w.net.latency = time.Second
				m := w.jansen(&mx{offers: modes[name].offers})
				w.pusher.Pause(true)
				w.mail("jansen", "1\r\n")
				w.mail("jansen", "2\r\n")
				bad := w.mail("jansen", strings.Repeat("x", 300_000)+"\r\n")
				w.mail("jansen", "4\r\n")
				rows.short = w.messages(jansensQueue)[2].Body
				w.pusher.Pause(false)
				w.pass(5 * time.Minute)
				left := w.left(jansensQueue, 1)
				if m.bodies() != "1 2 4" || left[0].ID != bad || !strings.Contains(left[0].To[0].LastReply.Text, "is truncated") {
					t.Fatalf("%s %+v", m.bodies(), left)
				}
				if n := w.metric("delivery_duplicates_possible_total"); n != 0 {
					t.Fatal(n, "may arrive twice")
				}
			})
		})
	}
}

// shortRows lack the end of one body.
type shortRows struct {
	Rows
	short spool.BodyID
}

func (s *shortRows) Open(m *spool.Message) (io.ReadCloser, error) {
	r, err := s.Rows.Open(m)
	if err == nil && m.Body == s.short {
		return shortBody{io.LimitReader(r, 100_000), r}, nil
	}
	return r, err
}

// countedRows count the bodies that are read.
type countedRows struct {
	Rows
	bodies atomic.Int64
}

func (c *countedRows) ReadSmall(m *spool.Message) ([]byte, error) {
	c.bodies.Add(1)
	return c.Rows.ReadSmall(m)
}

func TestBodiesAreReadAheadOnceAConnectionStands(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.stop()
		rows := &countedRows{Rows: w.pusher.Rows}
		w.pusher.Rows = rows
		w.ended = make(chan struct{})
		w.start()
		m := w.jansen(&mx{offers: without("CHUNKING"), final: slow(10 * time.Second)})
		w.net.silence(jansensServer, true)
		w.pusher.Pause(true)
		for range 50 {
			w.mail("jansen", strings.Repeat("x", 20_000)+"\r\n")
		}
		w.pusher.Pause(false)
		w.pass(time.Second)
		if n := rows.bodies.Load(); n != 0 {
			t.Fatal(n, "bodies were read for a server that does not answer")
		}
		w.net.silence(jansensServer, false)
		w.pass(25 * time.Minute) // 20 of them until the next attempt
		if n := int(rows.bodies.Load()) - len(m.got()); n < 5 || n*20_000 > session.AheadBytes+2*20_000 {
			t.Fatal(n, "bodies were read before the message before them was answered")
		}
		w.pass(20 * time.Minute)
		if w.left(jansensQueue, 0); rows.bodies.Load() > 55 {
			t.Fatal(rows.bodies.Load(), "bodies were read")
		}
	})
}

// TestWhatWasReadAheadIsNotBegunAfterAStop: an operator's change waits for the session.
func TestWhatWasReadAheadIsNotBegunAfterAStop(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: []string{"8BITMIME"}, final: slow(10 * time.Second)})
		w.pusher.Pause(true)
		for range 30 {
			w.mail("jansen", "x\r\n")
		}
		w.pusher.Pause(false)
		w.pass(5 * time.Second)
		w.stop()
		if w.dueNow(29); m.bodies() != "x" {
			t.Fatal(m.bodies())
		}
	})
}

// TestEachCopyGoesOutWithItsOwnFields: they stand before a text of any size, in the place of its
// beginning, and count in what the server is told of the size.
func TestEachCopyGoesOutWithItsOwnFields(t *testing.T) {
	const fields, was = "X-Spam-Flag: YES\r\nSubject: [spam] caf\xc3\xa9\r\n", "Subject: caf\xc3\xa9\r\n"
	for name, mode := range modes {
		for _, size := range []int{10, session.SmallBody - 80, session.SmallBody + 10, spool.ChunkBytes - 60, spool.ChunkBytes + 10, 3 * spool.ChunkBytes} {
			t.Run(fmt.Sprintf("%s, %d bytes", name, size), func(t *testing.T) {
				story(t, func(t *testing.T, w *world) {
					m := w.jansen(&mx{offers: mode.offers})
					w.pusher.Pause(true)
					rest := "To: info@jansen.example\r\n\r\n" + strings.Repeat(strings.Repeat("x", 70)+"\r\n", size/72+1)
					w.copies = []spool.Copy{{PrependHeaders: fields, SkipBytes: int64(len(was))}}
					w.mail("jansen", was+rest)
					w.pusher.Pause(false)
					w.pass(time.Minute)
					w.left(jansensQueue, 0)
					got := m.got()
					if len(got) != 1 || !strings.HasPrefix(got[0].body, "X-Spam-Flag: YES\r\nSubject: [spam] ") || !strings.HasSuffix(got[0].body, rest) || strings.Count(got[0].body, "Subject:") != 1 {
						t.Fatalf("%d messages came: %.300s", len(got), m.bodies())
					}
				})
			})
		}
	}
}

// TestOurFieldsMakeNoMessageTooLarge: its sender would get it back for what we have added.
func TestOurFieldsMakeNoMessageTooLarge(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: []string{"SIZE 1000", "PIPELINING"}})
		w.copies = []spool.Copy{{PrependHeaders: "X-Spam-Flag: YES\r\n"}}
		w.mail("jansen", strings.Repeat("x", 900)+"\r\n")
		w.mail("jansen", strings.Repeat("y", 990)+"\r\n")
		w.mail("jansen", strings.Repeat("z", 1000)+"\r\n")
		w.pass(time.Minute)
		w.left(jansensQueue, 0)
		if got := m.got(); len(got) != 2 || !strings.HasPrefix(got[0].body, "X-Spam-Flag: YES\r\nx") || got[1].body != strings.Repeat("y", 990)+"\r\n" {
			t.Errorf("%d messages came: %s", len(got), m.bodies())
		}
	})
}
