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

// truncatedBody is a body reader that ends early.
type truncatedBody struct {
	io.Reader
	io.Closer
}

// Unanswered messages before the truncated one must not be sent twice, and the messages after it use a new
// connection.
func TestBodyThatEndsEarlyCostsOnlyItsOwnMessage(t *testing.T) {
	for _, name := range []string{"chunking", "pipelining", "plain"} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.stop()
				state := &truncatingState{State: f.scheduler.State}
				f.scheduler.State = state
				f.done = make(chan struct{})
				f.start()
				f.net.latency = time.Second
				m := f.addCustomer(&fakeMX{extensions: serverModes[name].extensions})
				f.scheduler.Pause(true)
				f.enqueueFor("jansen", "1\r\n")
				f.enqueueFor("jansen", "2\r\n")
				bad := f.enqueueFor("jansen", strings.Repeat("x", 300_000)+"\r\n")
				f.enqueueFor("jansen", "4\r\n")
				state.truncated = f.messages(customerQueue)[2].Body
				f.scheduler.Pause(false)
				f.advance(5 * time.Minute)
				left := f.wantQueued(customerQueue, 1)
				if m.bodies() != "1 2 4" || left[0].ID != bad || !strings.Contains(left[0].To[0].LastReply.Text, "is truncated") {
					t.Fatalf("%s %+v", m.bodies(), left)
				}
				if n := f.metric("delivery_duplicates_possible_total"); n != 0 {
					t.Fatal(n, "may arrive twice")
				}
			})
		})
	}
}

// truncatingState is a State that truncates one body.
type truncatingState struct {
	State
	truncated spool.BodyID
}

func (s *truncatingState) Open(m *spool.Message) (io.ReadCloser, error) {
	r, err := s.State.Open(m)
	if err == nil && m.Body == s.truncated {
		return truncatedBody{io.LimitReader(r, 100_000), r}, nil
	}
	return r, err
}

// countingState is a State that counts the small bodies read.
type countingState struct {
	State
	bodies atomic.Int64
}

func (c *countingState) ReadSmall(m *spool.Message) ([]byte, error) {
	c.bodies.Add(1)
	return c.State.ReadSmall(m)
}

func TestBodiesAreReadOnlyWhenTheyAreSent(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		state := &countingState{State: f.scheduler.State}
		f.scheduler.State = state
		f.done = make(chan struct{})
		f.start()
		m := f.addCustomer(&fakeMX{extensions: extensionsExcept("CHUNKING"), onData: acceptAfter(10 * time.Second)})
		f.net.blackhole(customerAddr, true)
		f.scheduler.Pause(true)
		for range 50 {
			f.enqueueFor("jansen", strings.Repeat("x", 20_000)+"\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Second)
		if n := state.bodies.Load(); n != 0 {
			t.Fatal(n, "bodies were read for a server that does not answer")
		}
		f.net.blackhole(customerAddr, false)
		f.advance(25 * time.Minute) // the next attempt starts after 20 minutes
		if n := int(state.bodies.Load()) - len(m.received()); n > 3 {
			t.Fatal(n, "bodies were read before the message before them was answered")
		}
		f.advance(20 * time.Minute)
		if f.wantQueued(customerQueue, 0); state.bodies.Load() > 55 {
			t.Fatal(state.bodies.Load(), "bodies were read")
		}
	}, oneConnection)
}

// A stopped session must end promptly, because an operator's change waits for it.
func TestWhatWasReadAheadIsNotBegunAfterAStop(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: acceptAfter(10 * time.Second)})
		f.scheduler.Pause(true)
		for range 30 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(5 * time.Second)
		f.stop()
		if f.wantDueNow(29); m.bodies() != "x" {
			t.Fatal(m.bodies())
		}
	})
}

// For bodies of any size, a copy's headers replace the start of the stored message and are included in the
// announced size.
func TestEachCopyIsSentWithItsOwnHeaders(t *testing.T) {
	const headers, original = "X-Spam-Flag: YES\r\nSubject: [spam] caf\xc3\xa9\r\n", "Subject: caf\xc3\xa9\r\n"
	for name, mode := range serverModes {
		for _, size := range []int{10, session.MaxSmallBody - 80, session.MaxSmallBody + 10, spool.ChunkBytes - 60, spool.ChunkBytes + 10, 3 * spool.ChunkBytes} {
			t.Run(fmt.Sprintf("%s, %d bytes", name, size), func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					m := f.addCustomer(&fakeMX{extensions: mode.extensions})
					f.scheduler.Pause(true)
					rest := "To: info@jansen.example\r\n\r\n" + strings.Repeat(strings.Repeat("x", 70)+"\r\n", size/72+1)
					f.copies = []spool.Copy{{PrependHeaders: headers, SkipBytes: int64(len(original))}}
					f.enqueueFor("jansen", original+rest)
					f.scheduler.Pause(false)
					f.advance(time.Minute)
					f.wantQueued(customerQueue, 0)
					got := m.received()
					if len(got) != 1 || !strings.HasPrefix(got[0].body, "X-Spam-Flag: YES\r\nSubject: [spam] ") || !strings.HasSuffix(got[0].body, rest) || strings.Count(got[0].body, "Subject:") != 1 {
						t.Fatalf("%d messages came: %.300s", len(got), m.bodies())
					}
				})
			})
		}
	}
}

// A message must not bounce because of headers that bsmtpd added.
func TestAddedHeadersDoNotExceedSizeLimit(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"SIZE 1000", "PIPELINING"}})
		f.copies = []spool.Copy{{PrependHeaders: "X-Spam-Flag: YES\r\n"}}
		f.enqueueFor("jansen", strings.Repeat("x", 900)+"\r\n")
		f.enqueueFor("jansen", strings.Repeat("y", 990)+"\r\n")
		f.enqueueFor("jansen", strings.Repeat("z", 1000)+"\r\n")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 2 || !strings.HasPrefix(got[0].body, "X-Spam-Flag: YES\r\nx") || got[1].body != strings.Repeat("y", 990)+"\r\n" {
			t.Errorf("%d messages came: %s", len(got), m.bodies())
		}
	})
}
