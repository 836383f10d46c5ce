package offload

import (
	"context"
	"iter"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster"
	"bsmtpd/cluster/objects/objrepair"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// fill makes the bucket refuse all writes.
func (b *bucket) fill() {
	b.with(func() {
		b.fault = func(op, _ string) error { return map[string]error{"write": objstore.ErrFull}[op] }
	})
}

// lose empties the bucket, and returns its former contents.
func (b *bucket) lose() (old map[string]storedObject) {
	b.with(func() { old, b.objects = b.objects, map[string]storedObject{} })
	return old
}

func (b *bucket) wantPacks(t *testing.T, want int) {
	t.Helper()
	if names, _ := b.packs(); len(names) != want {
		t.Fatalf("the store holds %v, want %d packs", names, want)
	}
}

// upload sends messages, and waits until they are in a pack of their own.
func (fx *fixture) upload(count int) []spool.Item {
	items := fx.send(count, 1000, "alice")
	time.Sleep(settle)
	return items
}

func (fx *fixture) repair(newStore, removeLost bool) (objrepair.Restored, error) {
	return objrepair.Job{Cluster: fx.node}.Repair(fx.t.Context(), objrepair.RepairOptions{RemoveLost: removeLost, By: "test",
		Reclaim: func(ctx context.Context) error { return fx.Reclaim(ctx, newStore) }})
}

// wantRepair runs a repair that must list and remove the given numbers of messages.
func (fx *fixture) wantRepair(newStore, removeLost bool, listed, removed int) {
	fx.t.Helper()
	r, err := fx.repair(newStore, removeLost)
	if fx.must(err); r.Messages != listed || r.Removed != removed {
		fx.t.Fatalf("%d messages are listed and %d removed, want %d and %d", r.Messages, r.Removed, listed, removed)
	}
}

func (fx *fixture) wantDamaged(packs int64) {
	fx.t.Helper()
	if got := fx.status().Totals.DamagedPacks; got != packs {
		fx.t.Fatalf("%d packs are reported as damaged, want %d", got, packs)
	}
}

func (fx *fixture) act(action spool.Action, items ...spool.Item) {
	fx.t.Helper()
	_, err := fx.node.Act(fx.t.Context(), spool.Act{Action: action, Items: items, By: "test"})
	fx.must(err)
}

func TestFullStoreCanBeEmptied(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		collected, compacted, sparse := fx.upload(1), fx.upload(1), fx.upload(3)
		fx.upload(1)
		b.fill()
		time.Sleep(leaseTime + time.Second)
		fx.wantWarning("the store is full")
		fx.deliver(collected...)
		time.Sleep(30 * time.Second)
		b.wantPacks(t, 3)

		fx.stop()
		messages := fx.mail
		fx = newFixture(t, fx.disk, b)
		fx.mail = messages
		fx.deliver(append(compacted, sparse[:2]...)...)
		fx.wantWarning("bsmtpd cluster adopt")
		fx.must(fx.Adopt(t.Context()))
		fx.compactAndWait()
		b.wantPacks(t, 1)
		fx.checkMail()

		fx.must(fx.Drain(t.Context(), false))
		time.Sleep(3 * time.Second)
		fx.must(fx.Disable(t.Context()))
		if left := b.lose(); len(left) != 0 {
			t.Errorf("%d objects remain", len(left))
		}
		fx.checkMail()
	})
}

func TestCopyInAFullStore(t *testing.T) {
	run(t, func(t *testing.T) {
		live, b := newEnabledFixture(t)
		items := live.upload(1)
		outdated := live.copyDisk()
		time.Sleep(2 * renewInterval)
		b.fill()
		time.Sleep(leaseTime + time.Second)

		old := newFixture(t, outdated, b)
		old.deliver(items...)
		old.wantError(old.Compact(t.Context()), mail.Conflict, "bsmtpd cluster adopt")

		twin := newFixture(t, live.copyDisk(), b) // only its restart distinguishes it from the original
		twin.deliver(items...)
		time.Sleep(2 * testConfig().maxGrace())
		twin.wantError(twin.Compact(t.Context()), mail.Conflict, "bsmtpd cluster adopt")
		twin.must(twin.Drain(t.Context(), false))
		twin.must(twin.Disable(t.Context()))
		b.wantPacks(t, 1)

		twin = newFixture(t, live.copyDisk(), b)
		twin.deliver(items...)
		time.Sleep(renewInterval)
		b.with(func() { b.fault = nil })
		time.Sleep(2 * leaseTime)
		twin.wantWarning("does not match this cluster's state")
		live.wantWarning("")
		b.wantPacks(t, 1)
	})
}

func TestRestartedServerResumesWhenTheStoreHasFreeSpace(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		b.fill()
		time.Sleep(leaseTime + time.Second)
		fx.stop()
		fx = newFixture(t, fx.disk, b)
		b.with(func() { b.fault = nil })
		time.Sleep(leaseTime + recheckInterval)
		fx.upload(1)
		b.wantPacks(t, 1)
		fx.wantWarning("")
	})
}

func TestFullStoreCanBeAdopted(t *testing.T) {
	run(t, func(t *testing.T) {
		previous, b := newEnabledFixture(t)
		items := previous.upload(1)
		disk := previous.copyDisk()
		previous.upload(1)
		time.Sleep(2 * renewInterval)
		previous.stop()
		b.fill()
		fx := newFixture(t, disk, b)
		fx.must(fx.Adopt(t.Context()))
		fx.deliver(items...)
		fx.compactAndWait()
		b.with(func() { b.fault = nil })
		fx.compactAndWait()
		fx.wantWarning("")
		b.wantPacks(t, 1) // the previous owner's
	})
}

func TestRepairOfALostStoreKeepsTheLostMail(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		items := fx.upload(2)
		b.with(func() { b.fault = func(string, string) error { return objstore.ErrUnreachable } })
		_, err := fx.repair(true, true)
		fx.wantError(err, mail.Unavailable, "unreachable")
		fx.wantDamaged(0)

		b.with(func() { b.fault = nil })
		lost := b.lose()
		time.Sleep(renewInterval + time.Second)
		fx.wantWarning(`run "bsmtpd objects repair"`)
		if reader := fx.node.ObjectReader(); reader.CheckLocation(t.Context()) != nil || reader.CheckAccess(t.Context()) == nil {
			t.Error("a backup must accept the store, and a verification must not")
		}
		fx.must(fx.Reclaim(t.Context(), false)) // a repair that is interrupted here
		fx.wantDamaged(1)
		fx.wantRepair(false, false, 2, 0)
		fx.upload(1)
		fx.wantRemote(3000)
		fx.wantWarning("")

		fx.wantRepair(false, true, 2, 2)
		fx.wantDamaged(0)
		fx.wantRepair(false, false, 0, 0)
		fx.act(spool.ActRequeue, items...)
		result, err := objrepair.Job{Cluster: fx.node}.Verify(t.Context(), objscan.Quick)
		if fx.must(err); result.Messages != 2 {
			t.Errorf("after a requeue: %+v", result)
		}
		fx.wantDamaged(1)
		fx.wantRepair(false, true, 2, 2)
		fx.act(spool.ActRequeue, items...)
		if _, err := fx.bodies().Chunk(body.ChunkID{Body: fx.bodyOf(items[0])}); err == nil {
			t.Fatal("lost mail is readable")
		}
		fx.wantDamaged(1)

		delete(lost, markerName)
		b.with(func() { maps.Copy(b.objects, lost) })
		fx.wantRepair(false, false, 0, 0)
		fx.wantDamaged(0)
		fx.checkMail()
	})
}

func TestEmptyLocationReplacesTheStoreOnlyOnRequest(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, _ := newEnabledFixture(t)
		items := fx.upload(1)
		cfg, other := testConfig(), newBucket("s3://mail/other")
		cfg.Prefix = "other"
		fx.stores.Store("other", other)
		fx.SetConfig(cfg)
		_, err := fx.repair(false, true)
		fx.wantError(err, mail.Conflict, "--new-store")
		if fx.wantDamaged(0); len(other.lose()) > 0 || fx.node.ObjectReader().CheckLocation(t.Context()) == nil {
			t.Fatal("the other location was accepted")
		}
		fx.act(spool.ActRemove, items...)
		fx.wantError(fx.Adopt(t.Context()), mail.Conflict, "--new-store")
		fx.wantRepair(true, false, 0, 0)
		fx.upload(1)
		other.wantPacks(t, 1)
		fx.wantDamaged(0)
		fx.wantWarning("")
	})
}

func TestRepairDoesNotTakeOverAStore(t *testing.T) {
	run(t, func(t *testing.T) {
		live, b := newEnabledFixture(t)
		live.upload(1)
		disk := live.copyDisk()
		time.Sleep(2 * renewInterval)
		twin := newFixture(t, disk, readOnlyBucket{b, t})
		names, _ := b.packs()
		live.must(b.Delete(t.Context(), names[0]))
		r, err := twin.repair(true, true)
		if twin.wantError(err, mail.Conflict, "bsmtpd cluster adopt"); r.Messages != 1 || r.Removed != 0 {
			t.Errorf("%+v", r)
		}
		b.lose()
		_, err = twin.repair(true, true)
		twin.wantError(err, mail.Conflict, "bsmtpd cluster adopt")
		twin.wantWarning("bsmtpd cluster adopt")
	})
}

func TestRepairRefusesAStoreWithNewerPacks(t *testing.T) {
	run(t, func(t *testing.T) {
		live, b := newEnabledFixture(t)
		live.upload(1)
		disk := live.copyDisk()
		live.upload(1)
		live.stop()
		live.must(b.Delete(t.Context(), markerName))
		twin := newFixture(t, disk, b)
		_, err := twin.repair(false, false)
		twin.wantError(err, mail.Conflict, "bsmtpd cluster adopt")
		twin.wantWarning("bsmtpd cluster adopt")
		twin.must(twin.Adopt(t.Context()))
		twin.wantRepair(false, false, 0, 0)
	})
}

// withoutMessages is a state whose bodies have no message, like MailMirror copies.
type withoutMessages struct{ kv.Reader }

func (r withoutMessages) Scan(from, to []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for key, value := range r.Reader.Scan(from, to, err) {
			if _, isUse := spool.DecodeBodyUse(key, value); !isUse && !yield(key, value) {
				return
			}
		}
	}
}

type nodeWithoutMessages struct{ *cluster.Node }

func (n nodeWithoutMessages) ObjectReader() *objscan.Reader {
	r := *n.Node.ObjectReader()
	r.Live.R = withoutMessages{r.Live.R}
	return &r
}

func TestRepairReportsBodiesWithoutAMessage(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		fx.upload(1)
		names, _ := b.packs()
		fx.must(b.Delete(t.Context(), names[0]))
		for i, want := range []int64{1, 0, 0} {
			r, err := objrepair.Job{Cluster: nodeWithoutMessages{fx.node}}.Repair(t.Context(),
				objrepair.RepairOptions{RemoveLost: i == 1, Reclaim: func(context.Context) error { return nil }})
			if fx.must(err); strings.Contains(strings.Join(r.Warnings, ""), "MailMirror") != (i < 2) {
				t.Errorf("repair %d: %q", i, r.Warnings)
			}
			fx.wantDamaged(want)
		}
	})
}

// versionedBucket keeps versions until it has a lifecycle rule.
type versionedBucket struct {
	*bucket
	hasRule atomic.Bool
}

func (b *versionedBucket) Versioning(context.Context) s3.Versioning {
	return map[bool]s3.Versioning{false: s3.VersionsKept, true: s3.VersionsExpire}[b.hasRule.Load()]
}

func TestVersionedBucketWarnsUntilVersionsExpire(t *testing.T) {
	run(t, func(t *testing.T) {
		b := &versionedBucket{bucket: newBucket("s3://mail")}
		fx := newFixture(t, nil, b)
		fx.must(fx.Enable(t.Context()))
		time.Sleep(2 * time.Second)
		fx.wantWarning("keeps versions")
		b.hasRule.Store(true)
		time.Sleep(renewInterval + time.Second)
		fx.wantWarning("")
	})
}
