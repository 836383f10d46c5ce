package offload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/spool/body"
)

// adopt takes over the store from any owner.
func (s *Service) adopt(ctx context.Context, record body.ObjectStore) error {
	if err := s.owner.lostElsewhere(); err != nil {
		return err
	}
	store, m, err := s.access.check(ctx, record)
	if isMissing := errors.Is(err, errNoMarker); isMissing || err == nil && record.ID == body.UnknownStoreID {
		if isMissing {
			m.Token = record.NextToken
		}
		err = s.checkContents(ctx, record, store, func(lacksMail bool) bool { return !lacksMail })
	}
	if err != nil {
		return err
	}
	return s.takeOver(ctx, record, store, m)
}

// reclaim adopts a store without a marker, unless this cluster is known to be a copy.
func (s *Service) reclaim(ctx context.Context, record body.ObjectStore, newStore bool) error {
	_, store, _, err := s.owner.verify(ctx)
	if errors.Is(err, errNoMarker) { // a corrupt reply must not hide another owner
		_, store, _, err = s.owner.verify(ctx)
	}
	if !errors.Is(err, errNoMarker) {
		return err
	}
	if err := s.owner.checkNotCopy(record, store); err != nil && (!newStore || store.String() == record.Location) {
		return err
	}
	if err := s.checkContents(ctx, record, store, func(bool) bool { return newStore }); err != nil {
		return err
	}
	return s.takeOver(ctx, record, store, marker{Token: record.NextToken})
}

// takeOver replaces the marker m. In a full store it only records the adoption, and a later renewal writes the marker.
func (s *Service) takeOver(ctx context.Context, record body.ObjectStore, store objstore.Store, m marker) error {
	next := record
	if record.ID == body.UnknownStoreID {
		next.ID = cmp.Or(m.Claim, s.randomText())
	}
	next.Cluster, next.Location, next.Token = s.cluster.Identity().Cluster, store.String(), ""
	next.NextToken = s.owner.newToken(m.Token)
	if _, err := s.owner.publish(ctx, store, record, next, time.Now().UTC()); err != nil && (!errors.Is(err, objstore.ErrFull) || m.Claim == "") {
		return err
	}
	s.log.Warn("this cluster has adopted the object store", "location", store.String(), "previous_cluster", record.Cluster)
	_, err := s.owner.renewToDelete(ctx)
	return err
}

// checkContents decides whether to use a store that its marker does not identify. The store must be at the recorded
// location or hold one of the cluster's packs. Otherwise it must be empty, and mayReplace must accept it. lacksMail says
// whether a message that has not been removed needs a missing pack.
//
// The missing packs are then marked as damaged, so that the new marker does not hide the loss.
func (s *Service) checkContents(ctx context.Context, record body.ObjectStore, store objstore.Store, mayReplace func(lacksMail bool) bool) error {
	missing, foundAny, err := s.findMissing(ctx, store)
	if err != nil {
		return err
	}
	lacksMail, err := s.holdsLiveMail(missing)
	if err != nil {
		return err
	}
	if !foundAny && (store.String() != record.Location || record.ID == body.UnknownStoreID) {
		if !mayReplace(lacksMail) {
			return conflict("%s does not hold this cluster's objects, which are in %s; correct objects.endpoint, objects.bucket or objects.prefix; %s",
				store, cmp.Or(record.Location, "another store"), newStoreAdvice)
		}
		if err := checkUnused(ctx, store, s.cluster.Identity().Cluster); err != nil {
			return err
		}
	}
	for _, p := range missing {
		if lacksMail && p.Damage == "" {
			if err := command.Do(ctx, s.cluster, body.MarkPackDamaged{Pack: p.Number, Reason: objscan.ReasonMissing}); err != nil {
				return err
			}
		}
	}
	return nil
}

// findMissing returns the stored packs that a listing of the store lacks, and whether it has any of the others.
func (s *Service) findMissing(ctx context.Context, store objstore.Store) (missing []body.Pack, foundAny bool, err error) {
	for p := range s.bodies().Packs(0, &err) {
		if p.State == body.PackStored {
			missing = append(missing, p)
		}
	}
	if err != nil {
		return nil, false, err
	}
	listed := map[string]bool{}
	err = withTimeout(ctx, store, listTimeout, func(ctx context.Context) error {
		return store.List(ctx, packDir, func(o objstore.Object) error { listed[o.Name] = true; return nil })
	})
	stored := len(missing)
	missing = slices.DeleteFunc(missing, func(p body.Pack) bool { return listed[objectName(p.ID)] })
	return missing, len(missing) < stored, err
}

// holdsLiveMail reports whether a message that has not been removed needs one of the packs.
func (s *Service) holdsLiveMail(packs []body.Pack) (_ bool, err error) {
	var bodies []body.ID
	for _, p := range packs {
		for c := range s.bodies().PackChunks(p.Number, 0, &err) {
			bodies = append(bodies, c.Body)
		}
		if err != nil {
			return false, fmt.Errorf("read the records of %s: %w", objectName(p.ID), err)
		}
	}
	return lostmail.AnyLive(s.bodies().R, bodies)
}
