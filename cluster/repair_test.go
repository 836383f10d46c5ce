package cluster

import (
	"io"
	"strings"
	"testing"

	"bsmtpd/cluster/datadir"
	"bsmtpd/internal/kv"
)

func TestANodeWithPeersRepairsItself(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.any(), "jansen")
	victim := s.followers()[0]
	repaired := func() {
		t.Helper()
		s.equal()
		s.eventually("the damaged state is removed", func() error {
			if r, err := datadir.LoadResync(victim.host, "/data"); r != nil || err != nil {
				return io.ErrNoProgress
			}
			return nil
		})
		if warnings := victim.Warnings(); len(warnings) > 0 {
			t.Errorf("the repaired node warns of %q", warnings)
		}
	}
	for i := range uint64(100) {
		if _, err := s.leader().mail(t.Context(), randomText(i, 200), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	s.equal()

	// A start finds this damage.
	victim.Close()
	damageMiddleOf(t, victim.disk, "0/applied")
	s.start(victim)
	repaired()

	// Only a reader finds this damage.
	victim.Close()
	damageMiddleOf(t, victim.disk, "b/")
	s.start(victim)
	if err := kv.Each(victim.db, kv.Prefix("b/"), func(_, _ []byte) error { return nil }); !kv.IsDamage(err) {
		t.Fatalf("reading the bodies: %v", err)
	}
	s.eventually("the node stops for its repair", func() error {
		if err := victim.Failed(); err == nil || !strings.Contains(err.Error(), repairsItself) {
			return io.ErrNoProgress
		}
		return nil
	})
	victim.Close()
	s.start(victim)
	repaired()
}
