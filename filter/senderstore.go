package filter

import (
	"context"
	"slices"
	"sync"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// senderStore gives a node access to the reputations of sender domains and to the accounts' correspondents. Like a
// Recorder, it combines the replicated state with this node's pending updates. It has its own command, which it
// discards while a member is too old for it.
type senderStore struct {
	rec   *Recorder     // supplies the state, the proposer, the clock and the metrics
	dirty chan struct{} // capacity 1; signaled when there is something to propose

	mu      sync.Mutex // guards pending; never held while blocking or reading the state store
	pending learned.LearnSenders
}

func newSenderStore(rec *Recorder) *senderStore {
	return &senderStore{rec: rec, dirty: make(chan struct{}, 1)}
}

// run replicates pending updates, at most once per flushInterval, until ctx is done.
func (s *senderStore) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.dirty:
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(flushInterval):
			s.flush(ctx)
		}
	}
}

// flush proposes the pending updates. It keeps them for another attempt only if the cluster is unavailable.
func (s *senderStore) flush(ctx context.Context) {
	s.mu.Lock()
	c := learned.LearnSenders{Votes: slices.Clone(s.pending.Votes), Correspondents: slices.Clone(s.pending.Correspondents)}
	s.mu.Unlock()
	if c.NumObservations() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	switch err := command.Do(ctx, s.rec.proposer, c); {
	case err == nil:
		s.rec.metrics.replicated.Add(float64(c.NumObservations()))
	case mail.KindOf(err) == mail.Unavailable || ctx.Err() != nil:
		s.rec.metrics.failed.Inc()
		s.wake()
		return
	default:
		s.rec.log.Debug("discarding observations about senders", "observations", c.NumObservations(), "error", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending.Votes = slices.Delete(s.pending.Votes, 0, len(c.Votes))
	s.pending.Correspondents = slices.Delete(s.pending.Correspondents, 0, len(c.Correspondents))
}

func (s *senderStore) wake() {
	select {
	case s.dirty <- struct{}{}:
	default:
	}
}

// addPending appends an update to one of the lists in s.pending, unless that is full. Each list has its own half of
// the command, so that a flood of inbound mail cannot displace correspondents.
func addPending[T any](s *senderStore, list *[]T, update T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(*list) >= learned.MaxObservations/2 {
		s.rec.metrics.dropped.Inc()
		return
	}
	*list = append(*list, update)
	s.wake()
}

// reputation returns the reputation of an organizational domain.
func (s *senderStore) reputation(domain mail.Domain) (learned.Reputation, error) {
	rep, err := s.rec.state.Reputation(domain)
	now := s.rec.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.pending.Votes {
		if v.Domain == domain {
			rep, _ = rep.With(v, now)
		}
	}
	return rep, err
}

// vote records a vote, unless it would not count.
func (s *senderStore) vote(v learned.Vote) {
	rep, err := s.reputation(v.Domain)
	if _, counts := rep.With(v, s.rec.now()); counts && err == nil {
		addPending(s, &s.pending.Votes, v)
	}
}

// correspondent reports whether an account has written to an address, and whether that is recorded for today.
func (s *senderStore) correspondent(login mail.Login, id learned.CorrespondentID) (known, today bool, err error) {
	s.mu.Lock()
	for _, u := range slices.Backward(s.pending.Correspondents) {
		if u.ID == id && u.Login == login {
			s.mu.Unlock()
			return !u.Forget, !u.Forget, nil
		}
	}
	s.mu.Unlock()
	return s.rec.state.Correspondent(login, id, s.rec.now())
}

func (s *senderStore) isCorrespondent(login mail.Login, a mail.Address) (bool, error) {
	known, _, err := s.correspondent(login, learned.CorrespondentIDOf(a))
	return known, err
}

func (s *senderStore) addCorrespondent(login mail.Login, a mail.Address) {
	id := learned.CorrespondentIDOf(a)
	if _, today, err := s.correspondent(login, id); err == nil && !today {
		addPending(s, &s.pending.Correspondents, learned.CorrespondentUpdate{Login: login, ID: id})
	}
}

func (s *senderStore) forgetCorrespondent(login mail.Login, a mail.Address) {
	id := learned.CorrespondentIDOf(a)
	if known, _, err := s.correspondent(login, id); err == nil && known {
		addPending(s, &s.pending.Correspondents, learned.CorrespondentUpdate{Login: login, ID: id, Forget: true})
	}
}
