package offload

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Only the owner of a prefix writes and deletes there. The leader proves ownership with a token that is both in the
// replicated state and in the marker. See doc/design/ownership.md.
const (
	renewInterval = 30 * time.Second
	leaseTime     = 2*renewInterval + renewInterval/3 // see ownership.LeaseTime

	// These limit how old a marker may be that a previous leader's delayed request has put back.
	maxLateAge         = 30 * time.Minute
	maxLateGenerations = 64

	releaseTimeout = 3 * time.Second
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
	lock       chan struct{} // capacity 1; held while the marker or body.ObjectStore is changed
	lease      atomic.Pointer[lease]
	startToken atomic.Pointer[string]    // body.ObjectStore.NextToken when Service.Run was called; nil before that
	adopted    atomic.Pointer[time.Time] // from the last marker that had this cluster's newest token
	warning    atomic.Pointer[string]    // see ownership.MarkerStore.Warning

	// overtaken is the body.ObjectStore.NextToken for which a marker has shown that another copy of the state has gone
	// further. An older marker that reappears, after a delayed write or from a replica of the store, must not undo that.
	overtaken atomic.Pointer[string]

	// These fields are guarded by lock.
	probation    ownership.Probation
	wasFull      bool              // the store has rejected the last write while isUnproven
	packs        body.RemoteTotals // at the last check
	packsChanged time.Time

	lost          atomic.Bool  // the last marker was that of another copy of this cluster
	lostElsewhere func() error // see Service.Attach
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
	_, err = o.renew(ctx, false)
	return err
}

// renew checks that the cluster owns the store, and extends the lease. It replaces the token if that is due or force is
// set. The error has kind mail.Conflict or mail.Invalid if the cluster is not the owner. The caller holds the lock.
func (o *owner) renew(ctx context.Context, force bool) (*lease, error) {
	began := time.Now()
	record, store, m, err := o.verify(ctx)
	if err != nil {
		o.probation = ownership.Probation{} // the original may have been unable to read the challenge
		return nil, err
	}
	if o.isUnproven(record, m) {
		return o.prove(ctx, store, record, m)
	}
	if force || o.isDue(record, m) {
		return o.replaceToken(ctx, store, record, m)
	}
	if err := o.cluster.CatchUp(ctx); err != nil { // a leader without a quorum loses its lease
		return nil, err
	}
	l := &lease{store: store, marker: m, renewed: began}
	o.lease.Store(l)
	return l, nil
}

// isDue reports whether the verified marker m must be replaced. The two checks after a change of the packs replace it,
// so that neither token matches a copy of the state, or of the store, that lacks the change.
func (o *owner) isDue(record body.ObjectStore, m marker) bool {
	totals, err := o.bodies().RemoteTotals()
	if err != nil || totals.Packs != o.packs.Packs || totals.StoredBytes != o.packs.StoredBytes {
		o.packs = totals
		o.packsChanged = time.Now()
	}
	isCurrent := o.current() != nil && m.Token == record.NextToken
	isBusy := time.Since(o.packsChanged) < 2*renewInterval
	return !isCurrent || isBusy || m.IsDue(time.Since(m.Renewed).Abs())
}

// prove replaces the token of a server that may be a copy, once the original has had time to do that first.
func (o *owner) prove(ctx context.Context, store objstore.Store, record body.ObjectStore, m marker) (l *lease, err error) {
	isFirst := record.NextToken == *o.startToken.Load() && o.lease.Load() == nil
	if isFirst || o.wasFull {
		err = withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return o.awaitOriginal(ctx, store, m) })
	}
	if err == nil {
		l, err = o.replaceToken(ctx, store, record, m)
	}
	if errors.Is(err, objstore.ErrFull) {
		o.wasFull = true
		o.probation = ownership.Probation{}
		return nil, conflict(`the store is full (%v), so this server cannot prove after its restart that it is not a copy, and deletes nothing; `+
			`enlarge the store, or if this is the production server, run "bsmtpd cluster adopt" and then "bsmtpd objects compact"`, err)
	}
	return l, err
}

// isUnproven reports whether the cluster has neither adopted the store nor put a new token into the marker m since this
// node started. A copy of its state may then have the same tokens.
func (o *owner) isUnproven(record body.ObjectStore, m marker) bool {
	start := *o.startToken.Load()
	return record.NextToken == start || record.Token != "" && record.Token == start && m.Token != record.NextToken
}

// awaitOriginal returns an error until the probation for the marker m has ended.
func (o *owner) awaitOriginal(ctx context.Context, store objstore.Store, m marker) error {
	if o.wasFull { // the original could not update this
		m.Released = false
	}
	wait, err := o.probation.Left(ctx, markersOf(store), m, renewInterval)
	if err != nil || wait == 0 {
		return err
	}
	return mail.Failf(mail.Limit, "writing to %s resumes within %s, to make sure that no copy of this cluster is using it", store, leaseTime)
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
	l, full := o.renew(ctx, true)
	if full != nil && !errors.Is(full, objstore.ErrFull) {
		return nil, full
	}
	store, m, err := o.verifyToDelete(ctx)
	if err != nil {
		return nil, err
	}
	if full != nil {
		l = &lease{store: store, marker: m, full: full}
	}
	return l, nil
}

// verifyToDelete is like verify, but also checks marker.NeedsAdoption.
func (o *owner) verifyToDelete(ctx context.Context) (objstore.Store, marker, error) {
	record, store, m, err := o.verify(ctx)
	if err == nil && !isAdopting(record, m) {
		err = markersOf(store).CheckMayDelete(m)
	}
	return store, m, err
}

// verify reads the marker, and returns an error unless the cluster owns the store.
func (o *owner) verify(ctx context.Context) (body.ObjectStore, objstore.Store, marker, error) {
	record, err := o.record()
	if err == nil {
		err = ownership.CheckUpgraded(o.cluster)
	}
	if err != nil {
		return record, nil, marker{}, err
	}
	store, m, err := o.access.check(ctx, record)
	if err == nil {
		err = o.checkTokens(record, store, m)
		o.lost.Store(errors.Is(err, errRival))
		o.warning.Store(new(markersOf(store).Warning(m)))
	}
	if err == nil {
		err = o.lostElsewhere()
	}
	if isMisconfigured(err) {
		o.lease.Store(nil)
	}
	return record, store, m, err
}

// errRival is the cause of checkTokens's error if another copy of this cluster owns the store.
var errRival = errors.New("another server with the same cluster ID owns it, so this one makes no backups")

func (o *owner) checkTokens(record body.ObjectStore, store objstore.Store, m marker) error {
	const readOnly = "mail is read from it, but nothing is written or deleted; "
	const advice = readOnly + ownership.Advice
	const mismatch = "the marker in %s does not match this cluster's state: "
	ours, theirs := ownership.Generation(record.Token), ownership.Generation(m.Token)
	if m.Claim != "" && m.Token == record.NextToken {
		o.adopted.Store(&m.Adopted)
	}
	adopted := o.adopted.Load()
	hasNewAdoption := adopted != nil && m.Adopted.After(*adopted)
	isOwnHistory := m.Cluster == record.Cluster && !hasNewAdoption
	isRecent := theirs < ours && ours-theirs <= maxLateGenerations && time.Since(m.Renewed) <= maxLateAge
	isLate := m.Token != "" && isOwnHistory && isRecent && store.String() == record.Location
	if m.Token != record.NextToken && theirs >= ownership.Generation(record.NextToken) && store.String() == record.Location {
		o.overtaken.Store(&record.NextToken)
	}
	overtaken := o.overtaken.Load()
	isOvertaken := overtaken != nil && *overtaken == record.NextToken
	isKnown := m.Token != "" && slices.Contains([]string{record.Token, record.NextToken}, m.Token)
	isOurs := isKnown || isLate || isAdopting(record, m)
	switch {
	case record.Cluster != o.cluster.Identity().Cluster && m.Cluster != o.cluster.Identity().Cluster:
		return conflict("%s belongs to cluster %s, and this cluster has a new ID after a rescue, salvage or rename; %s", store, ownerOf(m), advice)
	case record.Cluster != o.cluster.Identity().Cluster: // a copy with the new ID has adopted the store
	case isOurs && !isOvertaken:
		return nil
	case theirs+1 < ownership.Generation(record.NextToken) && !hasNewAdoption && !isOvertaken:
		return conflict(mismatch+"the store is an older copy, such as a replica, and may lack newer mail; "+readOnly+
			`point the objects settings back at the primary store, or if that is lost, `+
			`run "bsmtpd cluster adopt" and "bsmtpd objects repair"`, store)
	case m.Cluster != record.Cluster:
		return conflict(mismatch+"cluster %s has adopted the store; %s", store, ownerOf(m), advice)
	}
	return conflict(mismatch+"%w; %s", store, errRival, advice)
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
	l.marker.OnDemand = true
	// The command is proposed even if it changes nothing: it fails if a new leader has changed the record.
	if err := command.Do(ctx, o.cluster, body.SetObjectStore{Old: old, New: next}); err != nil {
		return nil, err
	}
	if err := writeMarker(ctx, store, l.marker); err != nil {
		return nil, err
	}
	o.lease.Store(l)
	o.adopted.Store(&adopted)
	o.lost.Store(false)
	o.wasFull = false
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
	if _, _, err := o.verifyToDelete(ctx); err != nil {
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
	unlock, err := o.acquire(ctx)
	if err != nil {
		return
	}
	defer unlock()
	record, store, m, err := o.verify(ctx)
	if err != nil {
		return
	}
	// A new token keeps the copies that were made before the shutdown from taking over.
	if l, err := o.replaceToken(ctx, store, record, m); err == nil {
		m = l.marker
	}
	m.Released = true
	if err := writeMarker(ctx, store, m); err != nil {
		o.log.Debug("cannot release the object store", "error", err)
	}
}

// CheckOwner reads the marker. It reports whether another copy of this cluster owns the store, and whether a probation
// has yet to show that.
func (s *Service) CheckOwner(ctx context.Context) (isLost, isUndecided bool) {
	store, err := s.access.current()
	if err != nil || !s.IsEnabled() {
		return false, false
	}
	m, err := readMarker(ctx, store)
	if err != nil || s.cluster.CatchUp(ctx) != nil { // afterward, the record has the token that was read
		return false, false
	}
	record, err := s.record()
	if err != nil || m.Claim != record.ID {
		return false, false
	}
	if err := s.owner.checkTokens(record, store, m); err != nil {
		return errors.Is(err, errRival), false
	}
	willChallenge := s.isLeader.Load() && s.owner.lease.Load() == nil && !m.Released
	return false, m.Challenged || willChallenge
}

// WasLost reports whether the last marker that the leader has read was another copy's. It sends no request.
func (s *Service) WasLost() bool { return s.isLeader.Load() && s.owner.lost.Load() && s.IsEnabled() }

// IsEnabled reports whether the cluster uses an object store.
func (s *Service) IsEnabled() bool {
	record, err := s.record()
	return err == nil && record.Mode != body.StoreOff
}
