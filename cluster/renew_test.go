package cluster

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/pki"
)

// All machines were off for two months, as in a move, and all certificates have ended. Nobody is there to let
// anybody in, and the mail of all customers is in it.
func TestNodesThatWereOffForLongFindEachOtherAgain(t *testing.T) {
	wall := &wrongClock{}
	s := newSeveral(t, 3, func(o *Options) { o.Wall = wall.now })
	s.account(s.leader(), "jansen")
	for _, o := range s.nodes {
		if err := o.Close(); err != nil {
			t.Fatal(err)
		}
	}
	wall.wrong(60 * 24 * time.Hour)
	back := func(names ...string) {
		t.Helper()
		for _, name := range names {
			n, err := Open(s.options(s.nodes[name]))
			if err != nil {
				t.Fatal(err)
			}
			s.nodes[name].Node = n
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, name := range names {
			if err := s.nodes[name].WaitReady(ctx); err != nil {
				t.Fatal(name, err)
			}
		}
	}
	back("n1", "n2")
	back("n3") // whom the others could have waited for
	s.eventually("the cluster knows their certificates", func() error {
		all, err := s.nodes["n3"].Status(t.Context())
		for _, m := range all {
			if !m.Reachable || m.NotAfter.Std().Before(wall.now()) {
				err = errors.Join(err, errors.New(m.Node+": "+m.NotAfter.Std().String()+" "+m.Why))
			}
		}
		return err
	})
	if a, err := s.nodes["n3"].Directory().Account("jansen"); err != nil || a == nil {
		t.Error(a, err)
	}
	s.equal()
}

// A clock that was wrong when a node started must not cost it its place once it was set.
func TestACertificateOfAWrongClockIsReplaced(t *testing.T) {
	wall := &wrongClock{}
	s := newSeveral(t, 3, func(o *Options) {
		if o.Node == "n3" {
			o.Wall = wall.now
		}
	})
	n3 := s.nodes["n3"]
	if err := n3.Close(); err != nil {
		t.Fatal(err)
	}
	wall.wrong(365 * 24 * time.Hour)
	n, err := Open(s.options(n3))
	if err != nil {
		t.Fatal(err)
	}
	n3.Node = n
	s.eventually("it has a certificate of next year", func() error {
		if n.keys.identity.Load().Cert().NotAfter.Before(wall.now()) {
			return errors.New("not yet")
		}
		return nil
	})
	wall.wrong(0)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
}

// A connection outlives its certificate. So a node may hear the leader, and be refused whenever it calls him.
func TestACertificateOfAWrongClockIsReplacedThoughTheLeaderIsHeard(t *testing.T) {
	s := newSeveral(t, 3, nil)
	for _, by := range []time.Duration{365 * 24 * time.Hour, -60 * 24 * time.Hour} {
		n := s.followers()[0]
		wrong, err := (&steward{proposer: &n.proposer}).nextKeys(n.keys.identity.Load(), time.Now().Add(by))
		if err != nil {
			t.Fatal(err)
		}
		n.keys.identity.Store(wrong)
		s.eventually("it has a certificate of today", func() error {
			if !validAt(n.keys.identity.Load().Cert(), time.Now()) {
				return errors.New("not yet")
			}
			return nil
		})
	}
}

// Its clock is wrong, and not its certificate: the others would refuse one that is dated by it.
func TestANodeThatHearsTheLeaderKeepsItsCertificateWhenItsClockLeaps(t *testing.T) {
	wall := &wrongClock{}
	s := newSeveral(t, 1, func(o *Options) { o.Wall = wall.now })
	s.account(s.leader(), "jansen")
	n := s.leader()
	had := n.keys.identity.Load()
	wall.wrong(-60 * 24 * time.Hour)
	if err := (&steward{proposer: &n.proposer}).reviveKeys(true); err != nil || n.keys.identity.Load() != had {
		t.Errorf("it has one until %s: %v", n.keys.identity.Load().Cert().NotAfter, err)
	}
}

// Somebody forgot to stop a node that was removed. It still has the mail of that day, and whoever has a disk of the
// cluster must not get it there when the node's certificate has ended.
func TestANodeThatWasRemovedLetsNobodyInLater(t *testing.T) {
	wall := &wrongClock{}
	s := newSeveral(t, 3, func(o *Options) {
		if o.Node == "n3" {
			o.Wall = wall.now
		}
	})
	gone := s.nodes["n3"]
	for _, name := range []string{"n1", "n2"} { // it hears of no leader any more
		if err := s.nodes[name].Close(); err != nil {
			t.Fatal(err)
		}
	}
	s.eventually("nobody leads", func() error {
		if gone.Leader() != "" {
			return errors.New("not yet")
		}
		return nil
	})
	b := *gone.book.Load() // as when it has applied its removal
	b.by, b.removed = maps.Clone(b.by), true
	delete(b.by, "n3")
	b.peers = &datadir.Peers{Applied: b.peers.Applied, Members: b.peers.Members, Revoked: []string{pki.Serial(gone.keys.identity.Load().Cert())}}
	b.revoked = pki.RevokedSet(nil, b.peers.Revoked)
	gone.book.Store(&b)
	wall.wrong(60 * 24 * time.Hour)
	time.Sleep(3 * stewardEvery)
	text, _, err := gone.Roster().Authority()
	if err != nil {
		t.Fatal(err)
	}
	id := forged(t, text, gone.Identity().Cluster, "n77")
	p, err := pki.VerifyChain(id.Cert(), id.CA)
	if err != nil {
		t.Fatal(err)
	}
	if gone.judge(p) == nil {
		t.Error("it believes a stranger")
	}
}
