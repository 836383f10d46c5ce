package offload

import (
	"cmp"
	"context"
	"errors"
	"time"

	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/cluster/ownership"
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
		var c contents
		if c, err = s.listContents(ctx, store); err == nil {
			err = s.checkContents(ctx, record, store, c, len(c.missing) == 0)
		}
	}
	if err != nil {
		return err
	}
	return s.takeOver(ctx, record, store, m)
}

// reclaim adopts a store without a marker, unless this cluster is known to be a copy.
func (s *Service) reclaim(ctx context.Context, record body.ObjectStore, newStore bool) error {
	_, store, _, err := s.owner.verify(ctx)
	if errors.Is(err, errNoMarker) { // one wrong "not found" reply must not hide another owner
		_, store, _, err = s.owner.verify(ctx)
	}
	if !errors.Is(err, errNoMarker) {
		return err
	}
	if err := s.owner.checkNotCopy(record, store); err != nil && (!newStore || store.String() == record.Location) {
		return err
	}
	c, err := s.listContents(ctx, store)
	if err != nil {
		return err
	}
	if c.hasNewer && (c.foundAny || store.String() == record.Location) {
		s.owner.overtaken.Store(&record.NextToken)
		return conflict("%s holds newer objects than this cluster knows of, so this may be an old copy; %s", store, ownership.Advice)
	}
	if err := s.checkContents(ctx, record, store, c, newStore); err != nil {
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
// location or hold one of the cluster's packs. Otherwise it must be empty, and mayReplace must be set.
//
// The missing packs are then marked as damaged, so that the new marker does not hide the loss.
func (s *Service) checkContents(ctx context.Context, record body.ObjectStore, store objstore.Store, c contents, mayReplace bool) error {
	if !c.foundAny && (store.String() != record.Location || record.ID == body.UnknownStoreID) {
		if !mayReplace {
			return conflict("%s does not hold this cluster's objects, which are in %s; correct objects.endpoint, objects.bucket or objects.prefix; %s",
				store, cmp.Or(record.Location, "another store"), newStoreAdvice)
		}
		if err := checkUnused(ctx, store, s.cluster.Identity().Cluster); err != nil {
			return err
		}
	}
	for _, p := range c.missing {
		if p.Damage == "" {
			if err := command.Do(ctx, s.cluster, body.MarkPackDamaged{Pack: p.Number, Reason: objscan.ReasonMissing}); err != nil {
				return err
			}
		}
	}
	return nil
}

// contents compares a listing of a store with the cluster's packs.
type contents struct {
	missing  []body.Pack // the stored packs that are not listed
	foundAny bool        // another stored pack is listed
	hasNewer bool        // an unknown pack is listed, and no known one is newer
}

func (s *Service) listContents(ctx context.Context, store objstore.Store) (c contents, err error) {
	listed := map[string]time.Time{}
	err = withTimeout(ctx, store, listTimeout, func(ctx context.Context) error {
		return store.List(ctx, packDir, func(o objstore.Object) error { listed[o.Name] = o.Modified; return nil })
	})
	if err != nil {
		return c, err
	}
	var newest time.Time
	for p := range s.bodies().Packs(0, &err) {
		modified, isListed := listed[objectName(p.ID)]
		if delete(listed, objectName(p.ID)); modified.After(newest) {
			newest = modified
		}
		switch {
		case p.State != body.PackStored:
		case isListed:
			c.foundAny = true
		default:
			c.missing = append(c.missing, p)
		}
	}
	for _, modified := range listed {
		c.hasNewer = c.hasNewer || !modified.Before(newest)
	}
	return c, err
}
