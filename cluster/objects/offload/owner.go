package offload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Only the owner of a prefix writes and deletes there. The leader proves ownership with a token that is both in the
// replicated state and in the marker, and replaces it regularly. A copy of the state therefore soon has an old token.
const (
	renewInterval = 30 * time.Second
	leaseTime     = 2*renewInterval + renewInterval/3 // see ownership.LeaseTime

	// maxLateGenerations is how old a marker may be that a previous leader's delayed request has put back.
	maxLateGenerations = 64

	releaseTimeout = 2 * time.Second
)

// lease is the leader's right to write to a store.
type lease struct {
	store   objstore.Store
	marker  marker
	renewed time.Time

	// full is the error of the marker's renewal if the store is full. Such a lease only permits deleting.
	full error
}

// owner maintains the marker on the leader.
type owner struct {
	*base
	lock  chan struct{} // capacity 1; held while the marker or body.ObjectStore is changed
	lease atomic.Pointer[lease]
	start atomic.Pointer[ownerStart] // nil until Service.Run is called

	// overtaken is the body.ObjectStore.NextToken for which a marker has shown that another copy of the state has gone
	// further. An older marker that reappears, after a delayed write or from a replica of the store, must not undo that.
	overtaken atomic.Pointer[string]

	lastFull time.Time // when the store last rejected a write while isUnproven; guarded by lock

	lost          atomic.Bool  // the last marker was that of another copy of this cluster
	lostElsewhere func() error // see Service.Attach
}

// ownerStart is when the node became ready, and body.ObjectStore.NextToken at that time.
type ownerStart struct {
	at    time.Time
	token string
}

func (o *owner) acquire(ctx context.Context) (release func(), err error) {
	select {
	case o.lock <- struct{}{}:
		return func() { <-o.lock }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// current returns the lease, or nil if it has expired, this server has turned out to be a copy, or the settings have
// changed since its renewal.
func (o *owner) current() *lease {
	l := o.lease.Load()
	if l == nil || time.Since(l.renewed) > leaseTime || o.lostElsewhere() != nil {
		return nil
	}
	if store, _ := o.access.current(); store != l.store {
		return nil
	}
	return l
}

// renewIfDue renews the lease if that is due and the store is in use.
func (o *owner) renewIfDue(ctx context.Context) error {
	if l := o.current(); l != nil && time.Since(l.renewed) < renewInterval {
		return nil
	}
	release, err := o.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	if record, err := o.record(); err != nil || record.Mode == body.StoreOff {
		return err
	}
	_, err = o.renew(ctx)
	return err
}

// renew checks that the cluster owns the store, and replaces the token. The error has kind mail.Conflict or
// mail.Invalid if it does not. The caller holds the lock.
func (o *owner) renew(ctx context.Context) (*lease, error) {
	record, store, m, err := o.verify(ctx)
	if err != nil {
		return nil, err
	}
	// A copy of a running server's data directory has valid tokens at first, so wait for the original to replace them.
	start := o.start.Load()
	if record.NextToken == start.token && o.lease.Load() == nil && m.Probation(start.at, renewInterval) > 0 {
		return nil, errProbation(store)
	}
	if !o.isUnproven(record, m) {
		return o.replaceToken(ctx, store, record, m)
	}
	var l *lease
	if time.Since(o.lastFull) < leaseTime {
		err = o.awaitOriginal(ctx, store, m)
	} else {
		l, err = o.replaceToken(ctx, store, record, m)
	}
	if errors.Is(err, objstore.ErrFull) {
		o.lastFull = time.Now()
		return nil, conflict(`the store is full (%v), so this server cannot prove after its restart that it is not a copy, and deletes nothing; `+
			`enlarge the store, or if this is the production server, run "bsmtpd cluster adopt" and then "bsmtpd objects compact"`, err)
	}
	return l, err
}

// isUnproven reports whether the cluster has neither adopted the store nor put a new token into the marker m since this
// node started. A copy of its state may then have the same tokens.
func (o *owner) isUnproven(record body.ObjectStore, m marker) bool {
	start := o.start.Load().token
	return record.NextToken == start || record.Token != "" && record.Token == start && m.Token != record.NextToken
}

// awaitOriginal tests whether a store that was recently full has room, without changing the marker m. It always returns
// an error: if this node is a copy, the original needs time to replace the tokens.
func (o *owner) awaitOriginal(ctx context.Context, store objstore.Store, m marker) error {
	name := probeName(o.cluster.Identity().Cluster)
	if err := writeSmall(ctx, store, name, m.Encode()); err != nil {
		return err
	}
	return cmp.Or(deleteObject(ctx, store, name), errProbation(store))
}

func errProbation(store objstore.Store) error {
	return mail.Fail(mail.Limit, fmt.Sprintf("writing to %s resumes within %s, to make sure that no copy of this cluster is using it", store, leaseTime))
}

// replaceToken publishes the token that follows the verified marker m.
func (o *owner) replaceToken(ctx context.Context, store objstore.Store, record body.ObjectStore, m marker) (*lease, error) {
	next := record
	next.Location = store.String()
	if m.Token == record.NextToken { // otherwise NextToken has yet to be written
		next.Token, next.NextToken = m.Token, o.newToken(m.Token)
	}
	if l := o.lease.Load(); l != nil && l.marker.Claim == m.Claim && l.marker.Adopted.After(m.Adopted) { // the marker is an old one
		m.Adopted = l.marker.Adopted
	}
	if isAdopting(record, m) {
		m.Adopted = time.Now().UTC()
	}
	return o.publish(ctx, store, record, next, m.Adopted)
}

// isAdopting reports whether the cluster has adopted the store, but has not been able to replace the marker m yet.
func isAdopting(record body.ObjectStore, m marker) bool {
	return record.Token == "" && m.Token != "" && ownership.Generation(m.Token)+1 == ownership.Generation(record.NextToken)
}

// renewToDelete is like renew, but also succeeds if the store is too full for the marker, because only deleting makes
// room. All other checks of renew apply, so it fails in a full store while isUnproven.
func (o *owner) renewToDelete(ctx context.Context) (*lease, error) {
	l, full := o.renew(ctx)
	if !errors.Is(full, objstore.ErrFull) {
		return l, full
	}
	_, store, m, err := o.verify(ctx)
	if err != nil {
		return nil, err
	}
	return &lease{store: store, marker: m, full: full}, nil
}

// verify reads the marker, and returns an error unless the cluster owns the store.
func (o *owner) verify(ctx context.Context) (body.ObjectStore, objstore.Store, marker, error) {
	record, err := o.record()
	if err != nil {
		return record, nil, marker{}, err
	}
	store, m, err := o.access.check(ctx, record)
	if err == nil {
		err = o.checkTokens(record, store, m)
		o.lost.Store(err != nil && m.Cluster == o.cluster.Identity().Cluster)
	}
	if err == nil {
		err = o.lostElsewhere()
	}
	if isMisconfigured(err) {
		o.lease.Store(nil)
	}
	return record, store, m, err
}

func (o *owner) checkTokens(record body.ObjectStore, store objstore.Store, m marker) error {
	const advice = "mail is read from it, but nothing is written or deleted; " + ownership.Advice
	ours, theirs := ownership.Generation(record.Token), ownership.Generation(m.Token)
	isLate := theirs < ours && ours-theirs <= maxLateGenerations && store.String() == record.Location
	if m.Token != record.NextToken && theirs >= ownership.Generation(record.NextToken) && store.String() == record.Location {
		o.overtaken.Store(&record.NextToken)
	}
	overtaken := o.overtaken.Load()
	switch {
	case record.Cluster != o.cluster.Identity().Cluster:
		return conflict("%s belongs to cluster %s, and this cluster has a new ID after a rescue, salvage or rename; %s", store, ownerOf(m), advice)
	case overtaken != nil && *overtaken == record.NextToken, m.Token == "" || m.Token != record.Token && m.Token != record.NextToken && !isLate && !isAdopting(record, m):
		return conflict("the marker in %s does not match this cluster's state, so one of them is an old copy, or another cluster has adopted the store; %s", store, advice)
	}
	return nil
}

// checkNotCopy returns the error of checkTokens if the cluster is known not to own a store that has no marker.
func (o *owner) checkNotCopy(record body.ObjectStore, store objstore.Store) error {
	return cmp.Or(o.lostElsewhere(), o.checkTokens(record, store, marker{Cluster: record.Cluster, Token: record.NextToken}))
}

func (o *owner) newToken(after string) string {
	return ownership.TokenAfter(after, o.randomText())
}

// publish replaces the record and then writes its next token to the marker. The caller holds the lock.
func (o *owner) publish(ctx context.Context, store objstore.Store, old, next body.ObjectStore, adopted time.Time) (*lease, error) {
	l := &lease{store: store, renewed: time.Now(),
		marker: marker{Claim: next.ID, Cluster: next.Cluster, Token: next.NextToken, Renewed: time.Now().UTC(), Adopted: adopted}}
	// The command is proposed even if it changes nothing: it fails if a new leader has changed the record.
	if err := command.Do(ctx, o.cluster, body.SetObjectStore{Old: old, New: next}); err != nil {
		return nil, err
	}
	if err := writeMarker(ctx, store, l.marker); err != nil {
		return nil, err
	}
	o.lease.Store(l)
	o.lost.Store(false)
	return l, nil
}

// confirm returns the lease after checking the marker once more. It precedes deletions. See lease.full.
func (o *owner) confirm(ctx context.Context) (*lease, error) {
	release, err := o.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	l := o.current()
	if l == nil {
		return o.renewToDelete(ctx)
	}
	if _, _, _, err := o.verify(ctx); err != nil {
		return nil, err
	}
	return l, nil
}

// release notes in the marker that a standalone node has shut down, so that it need not wait after its restart.
func (o *owner) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if o.current() == nil || len(o.cluster.PeerNames()) > 0 {
		return
	}
	if _, store, m, err := o.verify(ctx); err == nil {
		m.Released = true
		if err := writeMarker(ctx, store, m); err != nil {
			o.log.Debug("cannot release the object store", "error", err)
		}
	}
}

// IsLost reads the marker, and reports whether another copy of this cluster owns the store.
func (s *Service) IsLost(ctx context.Context) bool {
	store, err := s.access.current()
	if err != nil || !s.IsEnabled() {
		return false
	}
	m, err := readMarker(ctx, store)
	if err != nil || s.cluster.CatchUp(ctx) != nil { // afterward, the record has the token that was read
		return false
	}
	record, err := s.record()
	return err == nil && m.Claim == record.ID && m.Cluster == s.cluster.Identity().Cluster && s.owner.checkTokens(record, store, m) != nil
}

// WasLost is like IsLost for the last marker that the leader has read. It sends no request.
func (s *Service) WasLost() bool { return s.isLeader.Load() && s.owner.lost.Load() && s.IsEnabled() }

// IsEnabled reports whether the cluster uses an object store.
func (s *Service) IsEnabled() bool {
	record, err := s.record()
	return err == nil && record.Mode != body.StoreOff
}
