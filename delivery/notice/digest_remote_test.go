package notice

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/spool"
)

// switchedStore loads bodies only while it is up.
type switchedStore struct{ up atomic.Bool }

func (*switchedStore) Prefetch([]spool.BodyID) {}

func (s *switchedStore) Load(context.Context, spool.BodyID) error {
	if !s.up.Load() {
		return errors.New("unreachable")
	}
	return nil
}

func TestDigestWaitsForTheObjectStore(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		store := &switchedStore{}
		f.nodes[0].RemoteBodies = store
		f.advanceTo("09:15")
		f.quarantine(policy.CategorySpam, "", invoice)
		f.advanceTo("08:00")
		f.wantDigests(0, "while the store is down")
		store.up.Store(true)
		f.advanceTo("08:10")
		f.wantDigests(1, "after the store has returned")
	})
}

// slowStore takes nearly all of the allowed time for each body, and caches none.
type slowStore struct{}

func (slowStore) Prefetch([]spool.BodyID) {}

func (slowStore) Load(ctx context.Context, _ spool.BodyID) error {
	return host.Sleep(ctx, digestLoadTimeout-time.Second)
}

func TestDigestOfManyLargeRemoteMessagesIsSent(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.nodes[0].RemoteBodies = slowStore{}
		f.advanceTo("09:15")
		for range 3 {
			f.quarantine(policy.CategorySpam, "", invoice)
		}
		f.advanceTo("08:10")
		f.wantDigests(1, "although loading all messages takes long")
	})
}

// localBodies stands for a node without an object store.
type localBodies struct{}

func (localBodies) Prefetch([]spool.BodyID) {}

func (localBodies) Load(context.Context, spool.BodyID) error { return nil }
