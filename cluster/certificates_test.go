package cluster

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/pki"
)

// All nodes were down for two months, so all certificates have expired. The cluster holds all customers' mail and
// must recover without a running node to admit the others.
func TestNodesThatWereOffForLongFindEachOtherAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		wall := &skewedClock{}
		tc := newTestCluster(t, 3, func(o *Options) { o.Wall = wall.now })
		tc.addAccount(tc.leader(), "jansen")
		for _, o := range tc.nodes {
			if err := o.Close(); err != nil {
				t.Fatal(err)
			}
		}
		wall.setOffset(60 * 24 * time.Hour)
		restart := func(names ...string) {
			t.Helper()
			for _, name := range names {
				n, err := tc.open(tc.options(tc.nodes[name]))
				if err != nil {
					t.Fatal(err)
				}
				tc.nodes[name].Node = n
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for _, name := range names {
				if err := tc.nodes[name].WaitReady(ctx); err != nil {
					t.Fatal(name, err)
				}
			}
		}
		restart("n1", "n2")
		restart("n3") // rejoins after the others have formed a quorum
		tc.eventually("the cluster knows their certificates", func() error {
			all, err := tc.nodes["n3"].Status(t.Context())
			for _, m := range all {
				if !m.Reachable || m.NotAfter.Std().Before(wall.now()) {
					err = errors.Join(err, errors.New(m.Node+": "+m.NotAfter.Std().String()+" "+m.Reason))
				}
			}
			return err
		})
		if a, err := tc.nodes["n3"].Directory().Account("jansen"); err != nil || a == nil {
			t.Error(a, err)
		}
		tc.waitConverged()
	})
}

// A node that started with a wrong clock must be able to rejoin once the clock is corrected.
func TestACertificateOfAWrongClockIsReplaced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		wall := &skewedClock{}
		tc := newTestCluster(t, 3, func(o *Options) {
			if o.Node == "n3" {
				o.Wall = wall.now
			}
		})
		n3 := tc.nodes["n3"]
		if err := n3.Close(); err != nil {
			t.Fatal(err)
		}
		wall.setOffset(365 * 24 * time.Hour)
		n, err := tc.open(tc.options(n3))
		if err != nil {
			t.Fatal(err)
		}
		n3.Node = n
		tc.eventually("it has a certificate of next year", func() error {
			if n.certs.identity.Load().Cert().NotAfter.Before(wall.now()) {
				return errors.New("not yet")
			}
			return nil
		})
		wall.setOffset(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := n.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}
	})
}

// A connection outlives its certificate, so a node may receive heartbeats while the leader rejects all its new
// connections.
func TestMisdatedCertIsReplacedDespiteLeaderContact(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		for _, offset := range []time.Duration{365 * 24 * time.Hour, -60 * 24 * time.Hour} {
			n := tc.followers()[0]
			wrong, err := (&membershipReconciler{proposer: &n.proposer}).signNextCert(n.certs.identity.Load(), time.Now().Add(offset))
			if err != nil {
				t.Fatal(err)
			}
			n.certs.identity.Store(wrong)
			tc.eventually("it has a certificate of today", func() error {
				if !isValidAt(n.certs.identity.Load().Cert(), time.Now()) {
					return errors.New("not yet")
				}
				return nil
			})
		}
	})
}

// The clock is wrong, not the certificate. Peers would reject a new certificate dated by that clock.
func TestNodeWithLeaderKeepsCertWhenClockJumps(t *testing.T) {
	simulate(t, func(t *testing.T) {
		wall := &skewedClock{}
		tc := newTestCluster(t, 1, func(o *Options) { o.Wall = wall.now })
		tc.addAccount(tc.leader(), "jansen")
		n := tc.leader()
		before := n.certs.identity.Load()
		wall.setOffset(-60 * 24 * time.Hour)
		if err := (&membershipReconciler{proposer: &n.proposer}).replaceInvalidCert(true); err != nil || n.certs.identity.Load() != before {
			t.Errorf("it has one until %s: %v", n.certs.identity.Load().Cert().NotAfter, err)
		}
	})
}

// A removed node that was left running still holds mail. After its certificate expires, it must still reject an
// attacker who has the CA key from another node's disk.
func TestRemovedNodeRejectsPeersAfterItsCertificateExpires(t *testing.T) {
	simulate(t, func(t *testing.T) {
		wall := &skewedClock{}
		tc := newTestCluster(t, 3, func(o *Options) {
			if o.Node == "n3" {
				o.Wall = wall.now
			}
		})
		removed := tc.nodes["n3"]
		for _, name := range []string{"n1", "n2"} { // leave n3 without a leader
			if err := tc.nodes[name].Close(); err != nil {
				t.Fatal(err)
			}
		}
		tc.eventually("there is no leader", func() error {
			if removed.Leader() != "" {
				return errors.New("not yet")
			}
			return nil
		})
		b := *removed.view.Load() // simulate that n3 has applied its removal
		b.byName, b.removed = maps.Clone(b.byName), true
		delete(b.byName, "n3")
		b.peers = &datadir.Peers{Applied: b.peers.Applied, Members: b.peers.Members, Revoked: []string{pki.Serial(removed.certs.identity.Load().Cert())}}
		b.revoked = pki.RevokedSet(nil, b.peers.Revoked)
		removed.view.Store(&b)
		wall.setOffset(60 * 24 * time.Hour)
		time.Sleep(3 * reconcileInterval)
		text, _, err := removed.Membership().Authority()
		if err != nil {
			t.Fatal(err)
		}
		id := forgeIdentity(t, text, removed.Identity().Cluster, "n77")
		p, err := pki.VerifyChain(id.Cert(), id.CA)
		if err != nil {
			t.Fatal(err)
		}
		if removed.authorizePeer(p) == nil {
			t.Error("an unknown peer is trusted")
		}
	})
}
