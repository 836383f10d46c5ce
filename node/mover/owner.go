package mover

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/cluster/ownership"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// A destination holds an ownership marker for each source cluster, so that of two copies of a source only one can
// continue or end a move.

// runningInterval is the time between renewals while a move runs. It is short, because an account may be closed while
// a source waits after a crash.
const runningInterval = time.Second

const markerTimeout = 10 * time.Second

// markerPlace is the marker at a destination, as reached with the credential of one move.
type markerPlace struct {
	service  *Service
	outgoing move.Outgoing
	ca       string
}

func (s *Service) placeOf(o *move.Outgoing) markerPlace {
	p := markerPlace{service: s, outgoing: *o}
	if record, _ := s.moves().Job(o.Ref); record != nil { // the callers report an error
		p.ca = record.CA
	}
	return p
}

func (p markerPlace) String() string { return p.outgoing.To.URL }

// Interval implements ownership.Place.
func (p markerPlace) Interval() time.Duration {
	if p.outgoing.IsRunning() {
		return runningInterval
	}
	return ownership.Interval
}

func (p markerPlace) call(ctx context.Context, r request) (reply, error) {
	peer, err := p.service.connect(move.Peer{URL: p.outgoing.To.URL}, p.ca, credential(&p.outgoing))
	if err != nil {
		return reply{}, err
	}
	defer peer.close()
	ctx, cancel := context.WithTimeout(ctx, markerTimeout)
	defer cancel()
	r.From = p.service.clusterID()
	return peer.call(ctx, stepMarker, r)
}

// ReadMarker implements ownership.Place. There is no marker for a source that has a new cluster ID, or at a
// destination of release 1.0.0 to which mail is still forwarded.
func (p markerPlace) ReadMarker(ctx context.Context) (data []byte, challenged bool, err error) {
	out, err := p.call(ctx, request{})
	if mail.KindOf(err) == mail.Invalid || err == nil && !out.HoldsMarker {
		return nil, false, ownership.ErrNoMarkers
	}
	return out.Marker, false, err
}

// WriteMarker implements ownership.Place.
func (p markerPlace) WriteMarker(ctx context.Context, old []byte, next ownership.Marker) error {
	_, err := p.call(ctx, request{OldMarker: old, Marker: next.Encode()})
	return err
}

// receiveMarker is the destination's side of stepMarker.
func (s *Service) receiveMarker(ctx context.Context, in *move.Incoming, r request) (out reply, err error) {
	stored, err := claims.Reader{R: s.deps.Cluster.Directory().R}.Marker(in.From.Cluster)
	switch m, _ := ownership.DecodeMarker(stored); {
	case err != nil:
	case r.From == in.From.Cluster && r.Marker != nil:
		err = command.Do(ctx, s.deps.Cluster, claims.PutMarker{Cluster: r.From, Old: r.OldMarker, New: r.Marker})
	case r.From == in.From.Cluster:
		out.HoldsMarker, out.Marker = true, stored
	case in.Phase == move.Staging && !m.Released && time.Since(m.Renewed).Abs() < markerTimeout:
		// A restored or rescued cluster would cancel the original's move, or open the account without its newer mail.
		err = mail.Fail(mail.Conflict, "cluster "+in.From.Cluster+", from which this one was copied, is still moving the account")
	}
	return out, err
}

// keepDestinations renews, on the leader, the marker at each destination to which mail is forwarded. One that hangs
// does not delay the others.
func (s *Service) keepDestinations(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var busy sync.Map // by URL
	for next := time.Duration(0); host.Sleep(ctx, next) == nil; next = ownership.Interval {
		for url, candidates := range s.destinations() {
			if _, isBusy := busy.LoadOrStore(url, true); isBusy {
				continue
			}
			wg.Go(func() {
				defer busy.Delete(url)
				for _, o := range candidates {
					if _, err := s.deps.Owner.Keep(ctx, s.placeOf(&o)); err == nil {
						return
					}
				}
			})
		}
	}
}

// destinations returns, on the leader, the newest and the oldest move to each URL to which mail is forwarded. A
// destination that was restored knows only the older moves, and a restored source has a marker only for the newer ones.
func (s *Service) destinations() map[string][]move.Outgoing {
	if !s.deps.Cluster.IsLeader() {
		return nil
	}
	byURL := map[string][]move.Outgoing{}
	var err error // the forwarder logs it
	for o := range s.moves().ActiveOutgoing(&err) {
		if !o.IsForwarding() {
			continue
		}
		all := append(byURL[o.To.URL], o)
		slices.SortFunc(all, func(a, b move.Outgoing) int { return cmp.Compare(b.Began, a.Began) })
		if len(all) > 2 {
			all = slices.Delete(all, 1, 2)
		}
		byURL[o.To.URL] = all
	}
	return byURL
}

// keepWhileRunning renews the marker at a running move's destination until ctx is canceled.
func (s *Service) keepWhileRunning(ctx context.Context, o move.Outgoing) {
	for next := time.Duration(0); host.Sleep(ctx, next) == nil; {
		next, _ = s.deps.Owner.Keep(ctx, s.placeOf(&o)) // the job reports failures
	}
}

// renewAfterHandOver replaces the token if an account's mail is now forwarded. A copy in which the move is still running
// expects a renewal within runningInterval, and would otherwise take over the destination.
func (s *Service) renewAfterHandOver(ctx context.Context, login mail.Login) {
	if o, _ := s.moves().Outgoing(login); o.IsForwarding() { // the forwarder logs an error
		s.deps.Owner.Confirm(ctx, s.placeOf(o)) // logs its error
	}
}

// confirmOwner returns an error unless this server may continue the move.
func (j *job) confirmOwner(ctx context.Context) error {
	_, err := j.deps.Owner.Confirm(ctx, j.placeOf(&j.outgoing))
	return err
}

// checkOwner returns an error if this server is a copy. o may be nil. A destination that does not respond is no
// evidence of that.
func (s *Service) checkOwner(ctx context.Context, o *move.Outgoing) error {
	if !o.IsActive() {
		return s.deps.Owner.Check(ctx)
	}
	place := s.placeOf(o)
	ctx, cancel := context.WithTimeout(ctx, ownership.LeaseTime(place.Interval())+forceTimeout)
	defer cancel()
	if err := s.deps.Owner.Verify(ctx, place); errors.Is(err, ownership.ErrCopy) {
		return err
	}
	return s.deps.Owner.Lost()
}

// MayRevoke reports whether this server is the cluster for which the destination accepts a move's credential. One
// that was restored from its backup is not, because the original may still be forwarding. It returns an error if this
// server is a copy.
func (s *Service) MayRevoke(ctx context.Context, o *move.Outgoing) (bool, error) {
	stamp, err := s.deps.Owner.Confirm(ctx, s.placeOf(o))
	if errors.Is(err, ownership.ErrCopy) {
		return false, err
	}
	return stamp.Claim != "", ctx.Err()
}
