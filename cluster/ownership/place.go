package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// maxAttempts limits the renewals that fail because another node has renewed the same marker meanwhile.
const maxAttempts = 3

// Place is something outside the cluster that holds a marker.
type Place interface {
	// String names the place in messages. Places with the same name have the same marker.
	String() string

	// Interval returns the time between the owner's checks.
	Interval() time.Duration

	// ReadMarker returns the marker, or nil if there is none, and the value of Marker.Challenged. It returns
	// ErrNoMarkers if there cannot be one.
	ReadMarker(ctx context.Context) (data []byte, challenged bool, err error)

	// WriteMarker replaces the marker. It may return an error of kind mail.Limit if that is no longer old.
	WriteMarker(ctx context.Context, old []byte, next Marker) error
}

// Archive is a Place in a store that also holds stamped entries. Any other Place gets a new token at every check.
type Archive interface {
	Place

	// Markers returns where the marker is stored.
	Markers() MarkerStore

	// Entries returns the entries of this cluster ID.
	Entries(ctx context.Context) ([]Entry, error)
}

// Entry describes something in an Archive, such as a backup.
type Entry struct {
	Name  string
	Stamp Stamp
	At    time.Time
}

// ErrNoMarkers is the error of a Place that cannot hold this cluster's marker, and thus cannot tell copies apart.
var ErrNoMarkers = errors.New("it holds no marker for this cluster")

// place is what a process knows of a Place.
type place struct {
	kept    atomic.Pointer[Place]  // from the last call of Keep; nil for a place that is used only now and then
	checked atomic.Bool            // the marker has been requested
	waiting atomic.Bool            // the last marker that was read puts this server on probation
	warning atomic.Pointer[string] // see Service.BackupWarnings

	lock       chan struct{} // capacity 1; guards the fields below, and is held during a renewal
	renewed    time.Time     // when the marker was last replaced, or found not to be due
	token      string        // of the last marker that was checked or written
	tokenSeen  time.Time     // when token changed
	warned     time.Time
	notice     string // the last result of MarkerStore.Warning
	probation  Probation
	hasWritten bool // the marker, so the probation is over
	released   bool
	pending    claims.Claim // a new claim whose marker could not be written yet
}

func (s *Service) placeOf(at Place) *place {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.places[at.String()] == nil {
		s.places[at.String()] = &place{lock: make(chan struct{}, 1)}
	}
	return s.places[at.String()]
}

func (p *place) acquire(ctx context.Context) (release func(), err error) {
	select {
	case p.lock <- struct{}{}:
		return func() { <-p.lock }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// observe records the marker's current token, and returns for how long this node has known it.
func (p *place) observe(token string) time.Duration {
	if p.token != token {
		p.token = token
		p.tokenSeen = time.Now()
	}
	return time.Since(p.tokenSeen)
}

// reading is a marker that this cluster owns or may take.
type reading struct {
	data   []byte
	marker Marker // zero if there is none
	ledger claims.Ledger
	claim  claims.Claim // zero if the marker is to be replaced under a new claim
}

// read returns a place's marker, or an error with ErrCopy if another copy owns the place.
func (s *Service) read(ctx context.Context, p *place, at Place) (r reading, err error) {
	defer func() {
		_, isArchive := at.(Archive)
		p.waiting.Store(isArchive && s.isUnproven(r) && !r.marker.Released)
		p.checked.Store(true)
	}()
	var challenged bool
	if r.data, challenged, err = at.ReadMarker(ctx); err != nil {
		return r, err
	}
	r.marker, _ = DecodeMarker(r.data)
	r.marker.Challenged = challenged
	if r.ledger, err = s.currentLedger(ctx); err != nil {
		return r, err
	}
	m, claim, theirs := r.marker, r.ledger.Claim(r.marker.Claim), mail.At(r.marker.Adopted)
	if theirs < r.ledger.Adopted { // the adoption has yet to be written
		r.marker.NeedsAdoption = false
	}
	// An earlier generation is from a delayed write, or from a place that was put back from an older copy.
	isOurs := m.Token == claim.Token || m.Token == claim.NextToken || Generation(m.Token) < Generation(claim.Token)
	switch {
	case m.Claim == "":
	case theirs <= r.ledger.Adopted && claim.ID != "" && isOurs:
		r.claim = claim
	case theirs >= r.ledger.Adopted:
		return r, s.conflict(p, r.ledger, theirs, fmt.Sprintf("it runs on %s and last used %s at %s", objstore.Printable(m.Host, objstore.MaxNameLength), at, m.Renewed.UTC().Format(time.RFC3339)))
	}
	return r, nil
}

// currentLedger returns a ledger that includes the tokens of everything that was read from a place before the call.
func (s *Service) currentLedger(ctx context.Context) (claims.Ledger, error) {
	if err := s.deps.Cluster.CatchUp(ctx); err != nil {
		return claims.Ledger{}, err
	}
	l, err := s.deps.Claims.Ledger()
	if len(l.Claims) == 0 {
		l.Since = s.deps.KnownUntil()
	}
	return l, err
}

// conflict returns the error for a place that another copy owns. A place that is not kept, such as a removable disk,
// does not make this server passive elsewhere.
func (s *Service) conflict(p *place, ledger claims.Ledger, theirs mail.Time, evidence string) error {
	err := copyError(evidence)
	if p.kept.Load() != nil {
		s.lose(&loss{err, ledger.Adopted, theirs})
	}
	return err
}

func historyOf(l claims.Ledger) *History {
	h := &History{Generations: map[string]uint64{}, Since: l.Since.Std()}
	for _, c := range l.Claims {
		h.Generations[c.ID] = Generation(c.NextToken)
	}
	return h
}

// checkEntries returns an error with ErrCopy if another copy has added an entry since the last adoption. That finds the
// original if the marker is missing.
func (s *Service) checkEntries(ctx context.Context, p *place, at Place) error {
	archive, ok := at.(Archive)
	if !ok {
		return nil
	}
	entries, err := archive.Entries(ctx)
	if err != nil {
		return err
	}
	ledger, err := s.currentLedger(ctx)
	history, newest := historyOf(ledger), Entry{}
	for _, e := range entries {
		if !history.Knows(e.Stamp, e.At) && e.At.After(newest.At) {
			newest = e
		}
	}
	if err != nil || mail.At(newest.At) <= ledger.Adopted {
		return err
	}
	return s.conflict(p, ledger, mail.At(newest.At), fmt.Sprintf("it has written %s to %s", newest.Name, at))
}

// verify returns the marker once this server may act as its owner. The caller holds p.lock.
func (s *Service) verify(ctx context.Context, p *place, at Place) (r reading, err error) {
	if err := s.awaitStart(ctx); err != nil {
		return r, err
	}
	for {
		isUndecided, err := s.checkOthers(ctx, p)
		if err != nil {
			return r, err
		}
		if r, err = s.read(ctx, p, at); err != nil {
			p.probation = Probation{} // the owner may have been unable to read the challenge
			return r, err
		}
		wait, err := s.probationLeft(ctx, p, at, r)
		if errors.Is(err, objstore.ErrFull) {
			return r, fmt.Errorf("this server cannot prove after its restart that it is not a copy, and prunes nothing (%w); %s", err, Advice)
		}
		if err != nil {
			return r, err
		}
		_, isArchive := at.(Archive)
		isUnwatched := p.kept.Load() == nil || r.claim.ID == "" // an original would not answer here
		if isArchive && isUnwatched && isUndecided {
			wait = max(wait, maxProbation-time.Since(s.start))
		}
		if wait == 0 {
			break
		}
		<-p.lock
		err = host.Sleep(ctx, min(wait, time.Second))
		if p.lock <- struct{}{}; err != nil {
			return r, err
		}
	}
	if r.marker.Claim == "" {
		err = s.checkEntries(ctx, p, at)
	}
	return r, err
}

// isUnproven reports whether the state may be a fresh copy, because this cluster has neither changed the claim nor
// been adopted since this node started.
func (s *Service) isUnproven(r reading) bool {
	return r.claim.ID != "" && r.claim == s.atStart.Claim(r.claim.ID) && r.ledger.Adopted == s.atStart.Adopted
}

// probationLeft returns how long this server must still wait before it acts on a marker. The caller holds p.lock.
func (s *Service) probationLeft(ctx context.Context, p *place, at Place, r reading) (time.Duration, error) {
	if p.hasWritten || !s.isUnproven(r) {
		return 0, nil
	}
	if archive, ok := at.(Archive); ok {
		return p.probation.Left(ctx, archive.Markers(), r.marker, at.Interval())
	}
	return r.marker.leaseLeft(s.start, at.Interval()), nil
}

// Verify returns nil if this server owns a place, or the place cannot tell copies apart. It keeps the token. After a
// crash it waits for the end of the Probation.
func (s *Service) Verify(ctx context.Context, at Place) error {
	_, err := s.lockAndVerify(ctx, at)
	return ignoreNoMarkers(err)
}

func (s *Service) lockAndVerify(ctx context.Context, at Place) (reading, error) {
	if s == nil {
		return reading{}, ErrNoMarkers
	}
	p := s.placeOf(at)
	release, err := p.acquire(ctx)
	if err != nil {
		return reading{}, err
	}
	defer release()
	return s.verify(ctx, p, at)
}

// VerifyToDelete is like Verify, but also checks Marker.NeedsAdoption. It works in a full Archive, unless the server is
// on probation. The History is nil if the Archive cannot tell copies apart.
func (s *Service) VerifyToDelete(ctx context.Context, at Archive) (*History, error) {
	r, err := s.lockAndVerify(ctx, at)
	if err != nil {
		return nil, ignoreNoMarkers(err)
	}
	if r.claim.ID != "" && r.marker.mayHaveOlderOwner() { // only a write shows whether that owner could have answered
		if _, err := s.Confirm(ctx, at); err != nil && !errors.Is(err, objstore.ErrFull) {
			return nil, err
		}
		if r, err = s.lockAndVerify(ctx, at); err != nil {
			return nil, err
		}
	}
	return historyOf(r.ledger), at.Markers().CheckMayDelete(r.marker)
}

func ignoreNoMarkers(err error) error {
	if errors.Is(err, ErrNoMarkers) {
		return nil
	}
	return err
}

// Confirm is like Verify, but also replaces the token, so that all earlier copies of the state lose the place. The
// Stamp is zero if the place cannot tell copies apart.
func (s *Service) Confirm(ctx context.Context, at Place) (Stamp, error) {
	if s == nil {
		return Stamp{}, nil
	}
	p := s.placeOf(at)
	release, err := p.acquire(ctx)
	if err != nil {
		return Stamp{}, err
	}
	defer release()
	return s.renew(ctx, p, at, true)
}

// Keep checks a place's marker, renews it if that is due, and returns the time until the next call. The caller repeats
// it for as long as it uses the place. The error has already been reported.
func (s *Service) Keep(ctx context.Context, at Place) (next time.Duration, err error) {
	if s == nil || CheckUpgraded(s.deps.Cluster) != nil {
		return at.Interval(), nil
	}
	p := s.placeOf(at)
	p.kept.Store(&at)
	ctx, cancel := context.WithTimeout(ctx, renewTimeout+LeaseTime(at.Interval()))
	defer cancel()
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	default: // many moves may keep a destination that hangs
		return at.Interval() / 2, nil
	}
	if next = at.Interval() - time.Since(p.renewed); next > at.Interval()/2 {
		return next, nil
	}
	_, isArchive := at.(Archive)
	stamp, err := s.renew(ctx, p, at, !isArchive)
	if err == nil && stamp.Claim == "" {
		err = ErrNoMarkers
	}
	return at.Interval(), err
}

// renew verifies the marker, and replaces it if that is due or force is set. The caller holds p.lock.
func (s *Service) renew(ctx context.Context, p *place, at Place, force bool) (stamp Stamp, err error) {
	defer func() { s.report(p, at, err) }()
	for range maxAttempts {
		var r reading
		if r, err = s.verify(ctx, p, at); err != nil {
			return Stamp{}, ignoreNoMarkers(err)
		}
		if archive, ok := at.(Archive); ok {
			p.notice = archive.Markers().Warning(r.marker)
		}
		if !force && !s.isDue(p, r) {
			p.renewed = time.Now()
			s.removeCopyFile()
			return Stamp{r.claim.ID, Generation(r.marker.Token)}, nil
		}
		if stamp, err = s.publish(ctx, p, at, r); mail.KindOf(err) != mail.Limit {
			break
		}
	}
	return stamp, err
}

// isDue reports whether the verified marker of an Archive must be replaced. The caller holds p.lock.
func (s *Service) isDue(p *place, r reading) bool {
	m := r.marker
	isCurrent := r.claim.ID != "" && m.Token == r.claim.NextToken && mail.At(m.Adopted) == r.ledger.Adopted
	return !isCurrent || s.isUnproven(r) || m.IsDue(p.observe(m.Token))
}

// report logs and records the result of a renewal in a place that this node keeps. The caller holds p.lock.
func (s *Service) report(p *place, at Place, err error) {
	if p.kept.Load() == nil || errors.Is(err, context.Canceled) {
		return
	}
	if err == nil || s.Lost() != nil { // a loss has its own messages
		p.warning.Store(new(p.notice))
		return
	}
	if _, isArchive := at.(Archive); isArchive && mail.KindOf(err) != mail.Unavailable { // so has a cluster without a leader
		p.warning.Store(new(fmt.Sprintf("backups have stopped, because the ownership marker in %s cannot be renewed: %v", at, err)))
	}
	if time.Since(p.warned) >= warnInterval {
		p.warned = time.Now()
		s.deps.Log.Warn("cannot renew the ownership marker", "place", at.String(), "error", err)
	}
}

// publish commits the next token, and then writes it to the marker.
func (s *Service) publish(ctx context.Context, p *place, at Place, r reading) (Stamp, error) {
	next := r.claim
	if next.ID != "" {
		p.pending = claims.Claim{}
	}
	switch {
	case next.ID == "":
		if p.pending.ID == "" { // a claim for each attempt would displace all others
			p.pending = claims.Claim{ID: s.randomText(), NextToken: TokenAfter("", s.randomText())}
		}
		next = p.pending
	case r.marker.Token == next.NextToken: // otherwise NextToken has yet to be written
		next.Token, next.NextToken = next.NextToken, TokenAfter(next.NextToken, s.randomText())
	}
	if err := command.Do(ctx, s.deps.Cluster, claims.Set{Old: r.ledger.Claim(next.ID), New: next, Since: r.ledger.Since}); err != nil {
		return Stamp{}, err
	}
	m := Marker{Claim: next.ID, Cluster: s.deps.ClusterID, Token: next.NextToken, Renewed: time.Now().UTC(), Adopted: r.ledger.Adopted.Std(),
		Host: "another host", History: historyOf(r.ledger)}
	m.History.Generations[next.ID] = Generation(next.NextToken)
	if s.deps.Host.Name != nil {
		m.Host = s.deps.Host.Name()
	}
	_, m.OnDemand = at.(Archive)
	m.Released = p.released
	if p.kept.Load() == nil { // it may be kept under another name or by another node, which would answer a challenge
		m.Released = p.released || r.claim.ID == "" || r.marker.Released || p.probation.token == r.marker.Token
	}
	if err := at.WriteMarker(ctx, r.data, m); err != nil {
		return Stamp{}, err
	}
	p.observe(m.Token)
	p.hasWritten = true
	p.waiting.Store(false)
	if p.pending = (claims.Claim{}); p.kept.Load() != nil {
		s.removeCopyFile()
	}
	if !m.Released {
		p.renewed = time.Now()
	}
	return Stamp{next.ID, Generation(next.NextToken)}, nil
}

// release notes in a marker that this node has stopped renewing it.
func (s *Service) release(ctx context.Context, p *place) {
	unlock, err := p.acquire(ctx)
	if err != nil {
		return
	}
	defer unlock()
	at := p.kept.Load()
	if p.released = true; at == nil || time.Since(p.renewed) > LeaseTime((*at).Interval()) {
		return
	}
	if _, isArchive := (*at).(Archive); isArchive && s.Lost() == nil {
		// A new token keeps the copies that were made before the shutdown from taking over.
		limited, cancel := context.WithTimeout(ctx, releaseTimeout/2)
		defer cancel()
		if r, err := s.read(limited, p, *at); err == nil && r.claim.ID != "" {
			if _, err := s.publish(limited, p, *at, r); err == nil {
				return
			}
		}
	}
	// The state is not caught up, because the other members may have stopped.
	data, _, err := (*at).ReadMarker(ctx)
	ledger, ledgerErr := s.deps.Claims.Ledger()
	if m, ok := DecodeMarker(data); cmp.Or(err, ledgerErr) == nil && ok && m.Token == ledger.Claim(m.Claim).NextToken {
		m.Released = true
		err = (*at).WriteMarker(ctx, data, m)
	}
	if err != nil {
		s.deps.Log.Debug("cannot release the ownership marker", "place", (*at).String(), "error", err)
	}
}
