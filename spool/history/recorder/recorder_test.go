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

// fakeStore records each batch and the time at which it arrived.
type fakeStore struct {
	mu      sync.Mutex
	batches []history.RecordRefusals
	times   []time.Time
	delay   time.Duration
	err     error
}

func (s *fakeStore) RecordRefusals(_ context.Context, batch history.RecordRefusals) error {
	s.mu.Lock()
	s.batches, s.times = append(s.batches, batch), append(s.times, time.Now())
	delay, err := s.delay, s.err
	s.mu.Unlock()
	time.Sleep(delay)
	return errors.Join(err, batch.Check())
}

// total returns the number of attempts, and the number of records that represent them.
func (s *fakeStore) total() (attempts int64, records int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, batch := range s.batches {
		for _, a := range batch.Attempts {
			attempts += max(1, a.Count)
			records++
		}
	}
	return attempts, records
}

func refusedAttempt(login string, client int) history.Attempt {
	return history.Attempt{Login: mail.Login(login), Verdict: history.Reject, Reason: "no such user", From: "x@spam.example", To: []mail.Address{"y@a.example"},
		Client: netip.AddrFrom4([4]byte{10, byte(client >> 16), byte(client >> 8), byte(client)})}
}

func run(t *testing.T, s *fakeStore, fn func(r *Recorder)) {
	synctest.Test(t, func(t *testing.T) {
		r := New(s, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()
		synctest.Wait()
		fn(r)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestFirstAttemptIsWrittenImmediately(t *testing.T) {
	s := &fakeStore{}
	run(t, s, func(r *Recorder) {
		start := time.Now()
		r.RecordRefusal(refusedAttempt("a", 1))
		synctest.Wait()
		if len(s.batches) != 1 || s.times[0] != start {
			t.Fatalf("%d notes at %v", len(s.batches), s.times)
		}
		time.Sleep(300 * time.Millisecond)
		r.RecordRefusal(refusedAttempt("a", 1))
		r.RecordRefusal(refusedAttempt("a", 1))
		time.Sleep(time.Second)
		synctest.Wait()
		if len(s.batches) != 2 || len(s.batches[1].Attempts) != 2 || s.times[1].Sub(start) != minWriteInterval || s.batches[1].Attempts[0].Age != 700_000 {
			t.Errorf("notes %+v at %v", s.batches, s.times)
		}
	})
}

func TestAFloodIsBoundedAndCountedExactly(t *testing.T) {
	for name, c := range map[string]struct {
		networks, accounts int
		records            int // upper bound
	}{
		// Aggregation starts twice in 90 seconds. Each time the recorder may run in the middle of a burst, so up to
		// 2*maxPendingPerGroup individual attempts precede the aggregate.
		"one sender":    {1, 1, 1 + 2*(2*maxPendingPerGroup+1)},
		"many networks": {5000, 3, 100*maxPending + 3*maxGroups},
	} {
		t.Run(name, func(t *testing.T) {
			s := &fakeStore{delay: 50 * time.Millisecond}
			const perSecond, seconds = 2000, 90
			run(t, s, func(r *Recorder) {
				for i := range perSecond * seconds {
					r.RecordRefusal(refusedAttempt(fmt.Sprint("a", i%c.accounts), i%c.networks<<8))
					if i%perSecond == 0 {
						time.Sleep(time.Second)
					}
				}
				r.mu.Lock()
				defer r.mu.Unlock()
				if len(r.aggregates) > maxGroups+5 || len(r.pending) > maxPending {
					t.Errorf("%d kinds and %d attempts are held", len(r.aggregates), len(r.pending))
				}
			})
			attempts, records := s.total()
			if attempts != perSecond*seconds || records > c.records || len(s.batches) > seconds+10 {
				t.Errorf("%d attempts of %d in %d rows of %d notes", attempts, perSecond*seconds, records, len(s.batches))
			}
			for _, batch := range s.batches {
				for _, a := range batch.Attempts {
					if a.Age > history.MaxAttemptAge || a.Count > 0 && len(a.To) > 0 {
						t.Fatalf("%+v", a)
					}
				}
			}
		})
	}
}

// A flood for one account does not hide a single attempt for another, about which that customer may ask support.
func TestFloodDoesNotHideOtherAccounts(t *testing.T) {
	s := &fakeStore{}
	run(t, s, func(r *Recorder) {
		for range 100_000 {
			r.RecordRefusal(refusedAttempt("flooded", 1))
		}
		r.RecordRefusal(refusedAttempt("jansen", 7))
		time.Sleep(2 * time.Second)
		synctest.Wait()
		found := false
		for _, batch := range s.batches {
			for _, a := range batch.Attempts {
				found = found || a.Login == "jansen" && a.Count == 0
			}
		}
		if !found {
			t.Error("one attempt in a flood has no row of its own")
		}
	})
}

func TestRecorderContinuesAfterWriteError(t *testing.T) {
	s := &fakeStore{err: mail.Fail(mail.Unavailable, "no leader")}
	run(t, s, func(r *Recorder) {
		for range 5 {
			r.RecordRefusal(refusedAttempt("a", 1))
			time.Sleep(2 * time.Second)
		}
	})
	if len(s.batches) != 5 {
		t.Errorf("%d notes", len(s.batches))
	}
}

// An overflow group has no account, and its attempts have different causes.
func TestOnlyAnAccountsAggregateKeepsTheReply(t *testing.T) {
	const reply = "552 5.2.3 message too large"
	s := &fakeStore{}
	run(t, s, func(r *Recorder) {
		for network := range 2 * maxGroups {
			a := refusedAttempt("jansen", network<<8)
			a.Reply = reply
			r.RecordRefusal(a)
		}
		time.Sleep(2 * aggregateWindow)
	})
	replies := map[mail.Login]string{}
	for _, batch := range s.batches {
		for _, a := range batch.Attempts {
			if a.Count > 0 {
				replies[a.Login] = a.Reply
			}
		}
	}
	if len(replies) != 2 || replies["jansen"] != reply || replies[""] != "" {
		t.Errorf("replies by account: %q", replies)
	}
}
