package offload

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// adoptSamples is how many packs Adopt tries to find in a prefix without a marker.
const adoptSamples = 16

var errDisabled = mail.Fail(mail.Conflict, "the object store is not enabled; see \"bsmtpd objects enable\"")

// Enable starts moving bodies to the configured store, or ends a drain. It first checks that the prefix is unused or
// the cluster's own, that writing, reading, listing and deleting work, and that every member reaches the same store.
func (s *Service) Enable(ctx context.Context) error { return s.control(ctx, request{Op: opEnable}) }

// Drain starts moving all bodies back to the local disks. Unless force is set, it fails if they do not fit.
func (s *Service) Drain(ctx context.Context, force bool) error {
	return s.control(ctx, request{Op: opDrain, Force: force})
}

// Disable ends the use of a store that holds no more mail. If the cluster owns it, Disable deletes the remaining
// objects and the marker.
func (s *Service) Disable(ctx context.Context) error { return s.control(ctx, request{Op: opDisable}) }

// Adopt makes this cluster the owner of the store in which it has mail. The previous owner stops writing, and the
// objects that only it refers to are eventually deleted.
func (s *Service) Adopt(ctx context.Context) error { return s.control(ctx, request{Op: opAdopt}) }

// Compact starts rewriting the packs that hold deleted mail, and deleting unused objects without a grace period. See
// Progress.Compacting.
func (s *Service) Compact(ctx context.Context) error { return s.control(ctx, request{Op: opCompact}) }

// execute carries out a request on the leader.
func (s *Service) execute(ctx context.Context, r request) error {
	release, err := s.owner.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	if err := s.cluster.CatchUp(ctx); err != nil {
		return err
	}
	record, err := s.record()
	switch {
	case err != nil:
		return err
	case r.Op == opEnable:
		return s.enable(ctx, record)
	case record.Mode == body.StoreOff && r.Op == opDisable:
		return nil
	case record.Mode == body.StoreOff:
		return errDisabled
	}
	switch r.Op {
	case opDrain:
		return s.drain(ctx, record, r.Force)
	case opDisable:
		return s.disable(ctx, record)
	case opAdopt:
		return s.adopt(ctx, record)
	case opCompact:
		return s.compact(ctx, record)
	}
	return mail.Fail(mail.Invalid, fmt.Sprintf("the leader does not support the operation %q; upgrade it", r.Op))
}

func (s *Service) enable(ctx context.Context, record body.ObjectStore) error {
	store, err := s.access.current()
	if err != nil {
		return err
	}
	totals, err := s.bodies().RemoteTotals()
	if err != nil {
		return err
	}
	isNew := record.Mode == body.StoreOff
	if !isNew {
		_, _, _, err = s.owner.verify(ctx)
		// An earlier attempt has failed between the record and the marker.
		if isNew = errors.Is(err, errNoMarker) && totals.Packs == 0; err != nil && !isNew {
			return err
		}
	}
	if isNew {
		if err := checkUnused(ctx, store, s.cluster.Identity().Cluster); err != nil {
			return err
		}
	}
	err = s.withProbe(ctx, store, func() error {
		if !isNew {
			return s.setMode(ctx, body.StoreOn)
		}
		// Of two clusters that enable the same prefix at once, at least one now sees the other's probe or marker.
		if err := checkUnused(ctx, store, s.cluster.Identity().Cluster); err != nil {
			return err
		}
		next := body.ObjectStore{Mode: body.StoreOn, ID: s.randomText(), Location: store.String(), Cluster: s.cluster.Identity().Cluster, NextToken: s.owner.newToken("")}
		if record.Mode != body.StoreOff { // the earlier attempt's marker may still arrive
			next.ID, next.NextToken = record.ID, record.NextToken
		}
		_, err := s.owner.publish(ctx, store, record, next, time.Time{})
		return err
	})
	if err == nil {
		s.log.Info("the object store is enabled", "location", store.String())
	}
	return err
}

func (s *Service) setMode(ctx context.Context, mode body.StoreMode) error {
	record, err := s.record()
	if err != nil || record.Mode == mode {
		return err
	}
	next := record
	next.Mode = mode
	return command.Do(ctx, s.cluster, body.SetObjectStore{Old: record, New: next})
}

// probeName returns the name of a cluster's test object.
func probeName(cluster string) string {
	sum := sha256.Sum256([]byte(cluster))
	return fmt.Sprintf("%s/%x", probeDir, sum[:8])
}

// checkUnused returns an error if the store holds anything but the cluster's test object.
func checkUnused(ctx context.Context, store objstore.Store, cluster string) error {
	switch m, err := readMarker(ctx, store); {
	case err == nil && m.Cluster == cluster:
		return conflict("%s is in use by another copy of this cluster, or was before this data directory was put back; choose another objects.prefix", store)
	case err == nil:
		return conflict("%s belongs to cluster %s; choose another objects.prefix", store, ownerOf(m))
	case !errors.Is(err, errNoMarker):
		return err
	}
	return withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error {
		return store.List(ctx, "", func(o objstore.Object) error {
			if o.Name == probeName(cluster) {
				return nil
			}
			return conflict("%s already holds other data, such as %q; choose an unused objects.prefix, separate from any backup repository", store, o.Name)
		})
	})
}

const probeDir = "probe"

// probe is a test object that every member must be able to read.
type probe struct {
	Name string `json:"name"`
	Data string `json:"data"`
}

// withProbe tests all operations and all members with a test object, and then calls fn while that object exists.
func (s *Service) withProbe(ctx context.Context, store objstore.Store, fn func() error) error {
	p := probe{probeName(s.cluster.Identity().Cluster), s.randomText()}
	if err := writeSmall(ctx, store, p.Name, []byte(p.Data)); err != nil {
		return err
	}
	defer deleteObject(context.WithoutCancel(ctx), store, p.Name) // a remaining one does no harm
	if err := deleteObject(ctx, store, p.Name); err != nil {
		return err
	}
	if err := writeSmall(ctx, store, p.Name, []byte(p.Data)); err != nil {
		return err
	}
	listed := false
	err := withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error {
		return store.List(ctx, probeDir, func(o objstore.Object) error { listed = listed || o.Name == p.Name; return nil })
	})
	if err != nil {
		return err
	}
	if !listed {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%s does not list an object that was just written; use a store with strong consistency", store))
	}
	var problems []string
	for _, m := range s.queryMembers(ctx, &p) {
		if m.Error != "" {
			problems = append(problems, fmt.Sprintf("node %s: %s", m.Node, m.Error))
		}
	}
	if len(problems) > 0 {
		return conflict("every member must be able to read %s; %s", store, strings.Join(problems, "; "))
	}
	return fn()
}

// read reads a range of the test object.
func (p probe) read(ctx context.Context, store objstore.Store) error {
	if len(p.Data) < 2 || !strings.HasPrefix(p.Name, probeDir+"/") {
		return mail.Fail(mail.Invalid, "invalid test object")
	}
	got := make([]byte, len(p.Data)-2)
	err := withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return objstore.ReadAt(ctx, store, p.Name, got, 1) })
	if errors.Is(err, objstore.ErrNotFound) || err == nil && !bytes.Equal(got, []byte(p.Data[1:len(p.Data)-1])) {
		return conflict("it does not find the test object in %s; use the same objects.endpoint, objects.bucket and objects.prefix on all nodes", store)
	}
	return err
}

func (s *Service) drain(ctx context.Context, record body.ObjectStore, force bool) error {
	totals, err := s.bodies().RemoteTotals()
	if err != nil || record.Mode == body.StoreDraining {
		return err
	}
	if reason := lacksSpace(s.queryMembers(ctx, nil), totals.DataBytes); reason != "" && !force && totals.DataBytes > 0 {
		return conflict("the store holds %s of mail, but %s; add disk space or delete mail, or add --force for a drain that pauses when a disk runs low", mail.Size(totals.DataBytes), reason)
	}
	if err := s.setMode(ctx, body.StoreDraining); err != nil {
		return err
	}
	s.log.Info("draining the object store", "bytes", totals.DataBytes)
	return nil
}

func (s *Service) checkEmpty() error {
	totals, err := s.bodies().RemoteTotals()
	if err == nil && totals.Chunks > 0 {
		return conflict("the object store still holds %s of mail; run \"bsmtpd objects drain\" and wait until it has finished", mail.Size(totals.DataBytes))
	}
	return err
}

func (s *Service) disable(ctx context.Context, record body.ObjectStore) error {
	if err := s.checkEmpty(); err != nil {
		return err
	}
	if err := s.setMode(ctx, body.StoreDraining); err != nil { // no pack can be committed from here on
		return err
	}
	if err := s.checkEmpty(); err != nil {
		return err
	}
	// A cluster that does not own the store only forgets it.
	c := collector{packer: &packer{base: &s.base}}
	l, err := s.owner.renew(ctx)
	switch kind := mail.KindOf(err); {
	case err == nil:
		c.confirm = func(context.Context) (*lease, error) { return l, nil }
		if totals, _ := s.bodies().RemoteTotals(); totals.Packs > 0 {
			if node := copyingMember(s.queryMembers(ctx, nil)); node != "" {
				return conflict("node %s is making a backup or sending a snapshot, and may still read from the store; try again afterward", node)
			}
		}
	case kind == mail.Conflict || kind == mail.Invalid:
		s.log.Warn("disabling the object store without deleting its objects", "location", record.Location, "reason", err)
	default:
		return err
	}
	if err := c.collect(ctx, true, false); err != nil {
		return err
	}
	if l != nil { // before the record, because a marker without a record would never be deleted
		if err := deleteObject(ctx, l.store, markerName); err != nil {
			return err
		}
	}
	s.owner.lease.Store(nil)
	if err := s.setMode(ctx, body.StoreOff); err != nil {
		return err
	}
	s.log.Info("the object store is disabled", "location", record.Location)
	return nil
}

func (s *Service) adopt(ctx context.Context, record body.ObjectStore) error {
	if err := s.owner.lostElsewhere(); err != nil {
		return err
	}
	store, m, err := s.access.check(ctx, record)
	if errors.Is(err, errNoMarker) {
		m.Token, err = record.NextToken, s.checkHoldsPacks(ctx, store)
	} else if err == nil && record.ID == body.UnknownStoreID {
		err = s.checkHoldsPacks(ctx, store)
	}
	if err != nil {
		return err
	}
	next := record
	if record.ID == body.UnknownStoreID {
		next.ID = cmp.Or(m.Claim, s.randomText())
	}
	next.Cluster, next.Location, next.Token = s.cluster.Identity().Cluster, store.String(), ""
	next.NextToken = s.owner.newToken(m.Token)
	if _, err := s.owner.publish(ctx, store, record, next, time.Now().UTC()); err != nil {
		return err
	}
	s.log.Warn("this cluster has adopted the object store", "location", store.String(), "previous_cluster", record.Cluster)
	_, err = s.owner.renew(ctx)
	return err
}

// checkHoldsPacks returns an error unless a store that its marker does not identify holds the cluster's packs.
func (s *Service) checkHoldsPacks(ctx context.Context, store objstore.Store) error {
	var err error
	var samples []body.Pack
	for p := range s.bodies().Packs(0, &err) {
		if p.State == body.PackStored {
			if samples = append(samples, p); len(samples) == adoptSamples {
				break
			}
		}
	}
	if len(samples) == 0 && err == nil {
		return checkUnused(ctx, store, s.cluster.Identity().Cluster)
	}
	for _, p := range samples {
		err := withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error {
			return objstore.ReadAt(ctx, store, objectName(p.ID), make([]byte, 1), 0)
		})
		if !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
	}
	return errors.Join(err, conflict("%s does not hold this cluster's objects; check objects.endpoint, objects.bucket and objects.prefix; %s", store, lostAdvice))
}

func (s *Service) compact(ctx context.Context, record body.ObjectStore) error {
	if record.Mode != body.StoreOn {
		return conflict("the object store is being drained; run \"bsmtpd objects enable\" first to keep using it")
	}
	if _, err := s.owner.renew(ctx); err != nil {
		return err
	}
	l := s.leader.Load()
	if l == nil {
		return errNotLeader
	}
	l.requestCompaction()
	return nil
}

// operatorError gives an error the kind that the API needs.
func operatorError(err error) error {
	switch kind := mail.KindOf(err); {
	case err == nil || kind != mail.Other && kind != mail.Limit:
		return err
	case errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrInvalid):
		return &mail.Error{Kind: mail.Invalid, Err: err}
	}
	return mail.Fail(mail.Unavailable, err.Error())
}
