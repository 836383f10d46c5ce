package notice

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"bsmtpd/filter/policy"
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
		f.nodes[0].deps.RemoteBodies = store
		f.advanceTo("09:15")
		f.quarantine(policy.CategorySpam, "", invoice)
		f.advanceTo("08:00")
		f.wantDigests(0, "while the store is down")
		store.up.Store(true)
		f.advanceTo("08:10")
		f.wantDigests(1, "after the store has returned")
	})
}
