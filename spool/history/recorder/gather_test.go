package recorder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// shelf keeps notes, and how long after the first each came.
type shelf struct {
	mu    sync.Mutex
	notes []history.Note
	at    []time.Time
	slow  time.Duration
	err   error
}

func (s *shelf) Note(_ context.Context, n history.Note) error {
	s.mu.Lock()
	s.notes, s.at = append(s.notes, n), append(s.at, time.Now())
	slow, err := s.slow, s.err
	s.mu.Unlock()
	time.Sleep(slow)
	return errors.Join(err, n.Check())
}

// total counts the attempts, and the rows that tell of them.
func (s *shelf) total() (attempts int64, rows int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.notes {
		for _, a := range n.Attempts {
			attempts += max(1, a.Times)
			rows++
		}
	}
	return attempts, rows
}

func refused(login string, client int) history.Attempt {
	return history.Attempt{Login: mail.Login(login), Verdict: history.Reject, Reason: "no such user", From: "x@spam.example", To: []mail.Address{"y@a.example"},
		Client: netip.AddrFrom4([4]byte{10, byte(client >> 16), byte(client >> 8), byte(client)})}
}

func run(t *testing.T, s *shelf, do func(g *Gatherer)) {
	synctest.Test(t, func(t *testing.T) {
		g := New(s, slog.New(slog.DiscardHandler))
		ctx, end := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- g.Run(ctx) }()
		synctest.Wait()
		do(g)
		end()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestAnAttemptStandsThereAtOnce(t *testing.T) {
	s := &shelf{}
	run(t, s, func(g *Gatherer) {
		began := time.Now()
		g.Refused(refused("a", 1))
		synctest.Wait()
		if len(s.notes) != 1 || s.at[0] != began {
			t.Fatalf("%d notes at %v", len(s.notes), s.at)
		}
		time.Sleep(300 * time.Millisecond)
		g.Refused(refused("a", 1))
		g.Refused(refused("a", 1))
		time.Sleep(time.Second)
		synctest.Wait()
		if len(s.notes) != 2 || len(s.notes[1].Attempts) != 2 || s.at[1].Sub(began) != apart || s.notes[1].Attempts[0].Ago != 700_000 {
			t.Errorf("notes %+v at %v", s.notes, s.at)
		}
	})
}

func TestAFloodIsBoundedAndCountedExactly(t *testing.T) {
	for name, c := range map[string]struct {
		networks, accounts int
		rows               int // at most
	}{
		// Counting begins twice in 90 seconds. Each time the recorder may run in the middle of
		// a burst, so up to 2*maxAlike single attempts precede the count.
		"one sender":    {1, 1, 1 + 2*(2*maxAlike+1)},
		"many networks": {5000, 3, 100*maxSingles + 3*maxKinds},
	} {
		t.Run(name, func(t *testing.T) {
			s := &shelf{slow: 50 * time.Millisecond}
			const each, seconds = 2000, 90
			run(t, s, func(g *Gatherer) {
				for i := range each * seconds {
					g.Refused(refused(fmt.Sprint("a", i%c.accounts), i%c.networks<<8))
					if i%each == 0 {
						time.Sleep(time.Second)
					}
				}
				g.mu.Lock()
				defer g.mu.Unlock()
				if len(g.sums) > maxKinds+5 || len(g.singles) > maxSingles {
					t.Errorf("%d kinds and %d attempts are held", len(g.sums), len(g.singles))
				}
			})
			attempts, rows := s.total()
			if attempts != each*seconds || rows > c.rows || len(s.notes) > seconds+10 {
				t.Errorf("%d attempts of %d in %d rows of %d notes", attempts, each*seconds, rows, len(s.notes))
			}
			for _, n := range s.notes {
				for _, a := range n.Attempts {
					if a.Ago > history.MaxAgo || a.Times > 0 && len(a.To) > 0 {
						t.Fatalf("%+v", a)
					}
				}
			}
		})
	}
}

// One customer's flood does not hide what another one asks the help desk for.
func TestAFloodHidesNobodyElse(t *testing.T) {
	s := &shelf{}
	run(t, s, func(g *Gatherer) {
		for range 100_000 {
			g.Refused(refused("flooded", 1))
		}
		g.Refused(refused("jansen", 7))
		time.Sleep(2 * time.Second)
		synctest.Wait()
		found := false
		for _, n := range s.notes {
			for _, a := range n.Attempts {
				found = found || a.Login == "jansen" && a.Times == 0
			}
		}
		if !found {
			t.Error("one attempt in a flood has no row of its own")
		}
	})
}

func TestAFailingLogEndsNothing(t *testing.T) {
	s := &shelf{err: mail.Fail(mail.Unavailable, "no leader")}
	run(t, s, func(g *Gatherer) {
		for range 5 {
			g.Refused(refused("a", 1))
			time.Sleep(2 * time.Second)
		}
	})
	if len(s.notes) != 5 {
		t.Errorf("%d notes", len(s.notes))
	}
}
