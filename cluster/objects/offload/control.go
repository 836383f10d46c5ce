package offload

import (
	"bytes"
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

// Reclaim writes a missing marker again. Unlike Adopt, it fails if the store has another owner. If newStore is set, it
// accepts an empty location in place of the cluster's.
func (s *Service) Reclaim(ctx context.Context, newStore bool) error {
	if err := s.control(ctx, request{Op: opReclaim, Force: newStore}); err != nil {
		return err
	}
	return s.Check(ctx) // replaces the result of this node's last check
}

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
	case opReclaim:
		return s.reclaim(ctx, record, r.Force)
	case opCompact:
		return s.compact(ctx)
	}
	return mail.Failf(mail.Invalid, "the leader does not support the operation %q; upgrade it", r.Op)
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
		return mail.Failf(mail.Invalid, "%s does not list an object that was just written; use a store with strong consistency", store)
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
		return conflict(`the object store still holds %s of mail; run "bsmtpd objects drain" and wait until it has finished; `+
			`lost mail in the trash counts until it expires or "bsmtpd queue purge" deletes it`, mail.Size(totals.DataBytes))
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
	l, err := s.owner.renewToDelete(ctx)
	switch kind := mail.KindOf(err); {
	case err == nil:
		c.confirm = s.owner.renewToDelete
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
		if err := Unclaim(ctx, l.store); err != nil {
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

func (s *Service) compact(ctx context.Context) error {
	if _, err := s.owner.renewToDelete(ctx); err != nil {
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
	case objstore.IsRejected(err):
		return &mail.Error{Kind: mail.Invalid, Err: err}
	}
	return mail.Fail(mail.Unavailable, err.Error())
}
