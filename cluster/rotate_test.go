package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The CA is rotated while mail arrives and one node is down. That node returns with a certificate from the old CA
// and recovers without an operator.
func TestRotateCAWhileClusterRuns(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		tc.addAccount(l, "jansen")
		before := l.certs.identity.Load().CA
		token, err := l.NewToken(t.Context(), 1, time.Hour, "op")
		if err != nil {
			t.Fatal(err)
		}
		off := tc.others(l)[0]
		tc.crash(off, 1)

		stop, mails := make(chan struct{}), make(chan error, 1)
		go func() {
			var all error
			for i := 0; t.Context().Err() == nil; i++ {
				select {
				case <-stop:
					mails <- all
					return
				case <-time.After(time.Millisecond):
				}
				if _, err := l.sendMail(t.Context(), fmt.Sprint("letter ", i), "jansen"); err != nil {
					all = errors.Join(all, err)
				}
			}
		}()
		done, err := l.RotateCA(t.Context(), "op", "a disk is gone")
		if err != nil || !slices.Equal(done.Pending, []string{off.name}) || !slices.Contains(done.RevokedTokens, token.ID) {
			t.Fatalf("%+v, %v; %s is off, and there was a token", done, err, off.name)
		}
		tc.start(off)
		tc.eventually("all have certificates of the new authority", func() error {
			for _, o := range tc.nodes {
				if o.certs.identity.Load().CA.Equal(before) {
					return fmt.Errorf("%s has not", o.name)
				}
			}
			return nil
		})
		close(stop)
		if err := <-mails; err != nil {
			t.Error("mail was refused meanwhile:", err)
		}
		tc.waitConverged()

		// No token or certificate depends on the old CA any longer.
		if _, ok, err := tc.leader().Membership().Token(token.ID); ok || err != nil {
			t.Error("a token that names the old authority is still there", err)
		}
		if _, err := pki.VerifyChain(tc.leader().certs.identity.Load().Cert(), before); err == nil {
			t.Error("the new certificate is of the old authority")
		}
		fresh, err := tc.leader().NewToken(t.Context(), 1, time.Hour, "op")
		if err != nil || fresh.CA == token.CA {
			t.Errorf("a new token names the authority of before: %v", err)
		}
	})
}

// An older build authenticates peers only by the CA, so it would reject all of them after a rotation.
func TestOldProtocolVersionBlocksCARotation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l := tc.leader()
		tc.waitInitialized(l)
		before, err := l.loadCA()
		if err == nil {
			older := membership.Member{Node: "n9", Address: "127.0.0.1:1", Protocol: 2, Key: make([]byte, 32), Serial: "9", NotAfter: l.Now().Add(pki.NodeCertLifetime)}
			err = l.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(membership.Prefix+"m/n9"), kv.Encode(older)) })
		}
		if err != nil {
			t.Fatal(err)
		}
		l.published.protocol.Store(nil) // writeLocal does not invalidate the cached protocol version
		if _, err := l.RotateCA(t.Context(), "op", ""); mail.CodeOf(err) != mail.CodeUpgradeIncomplete {
			t.Error(err)
		}
		if now, err := l.loadCA(); err != nil || !now.Cert.Equal(before.Cert) {
			t.Error("it has another authority", err)
		}
	})
}

// The new certificate must be valid by the peers' clocks, not just from the node's own, later time.
func TestNodeWithFastClockSurvivesCARotation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, func(o *Options) {
			if o.Node == "n3" {
				o.Wall = func() time.Time { return time.Now().Add(5 * time.Hour) }
			}
		})
		l := tc.nodes["n1"]
		if done, err := l.RotateCA(t.Context(), "op", ""); err != nil || len(done.Pending) > 0 {
			t.Fatalf("%+v, %v", done, err)
		}
		l.link.Disconnect("n3") // forces a new handshake
		tc.eventually("it is reached", func() error {
			_, err := l.fetchStatus(t.Context(), "n3")
			return err
		})
	})
}

// If a certificate were dated by the cluster time but renewed by a clock that is weeks ahead, it would be reissued
// every second until the member record is full.
func TestAClockThatIsWeeksAheadMakesNoCertificates(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var ahead atomic.Int64
		tc := newTestCluster(t, 3, func(o *Options) {
			if o.Node == "n3" {
				o.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			}
		})
		n := tc.nodes["n3"]
		ahead.Store(int64(25 * 24 * time.Hour))
		for range 40 {
			n.reconcileWake <- struct{}{}
		}
		if m, _, err := tc.leader().Membership().Member("n3"); err != nil || len(m.PreviousCerts) > 1 {
			t.Errorf("it got %d certificates, %v", len(m.PreviousCerts)+1, err)
		}
	})
}

// Retries of a failing certificate write must not use up the certificate slots of the member record.
func TestACertificateThatCannotBeWrittenIsNotMadeAnew(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newEmptyCluster(t, simulatedLoopback(), t.TempDir())
		tc.startNodes(1)
		l := tc.leader()
		member := func() (m membership.Member) {
			tc.eventually("it has founded its cluster", func() (err error) {
				var ok bool
				if m, ok, err = l.Membership().Member(l.name); err == nil && !ok {
					err = errors.New("it is no member yet")
				}
				return err
			})
			return m
		}
		first := member().Serial
		obstacle := filepath.Join(tc.dir, l.name, datadir.CertificateName+".tmp")
		if err := os.MkdirAll(filepath.Join(obstacle, "file"), 0o700); err != nil {
			t.Fatal(err)
		}
		if done, err := l.RotateCA(t.Context(), "op", ""); err != nil || !slices.Equal(done.Pending, []string{l.name}) {
			t.Fatal(done, err)
		}
		for range 2 * membership.MaxPreviousCerts {
			l.reconcileWake <- struct{}{}
		}
		if err := os.Rename(obstacle, obstacle+".gone"); err != nil { // atomically, because the node retries its write at once
			t.Fatal(err)
		}
		tc.eventually("it has its certificate", func() error {
			if l.hasOutdatedCA(l.certs.identity.Load()) {
				return errors.New("it is of the authority before")
			}
			return nil
		})
		if m := member(); len(m.PreviousCerts) != 1 || m.PreviousCerts[0].Serial != first {
			t.Errorf("it got %d certificates", len(m.PreviousCerts)+1)
		}
	})
}

func TestCARotationsAreLimited(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l := tc.leader()
		tc.waitInitialized(l)
		for n := 0; ; n++ {
			done, err := l.RotateCA(t.Context(), "op", "")
			if mail.KindOf(err) == mail.Limit && n > 3 {
				break
			}
			if err != nil || len(done.Pending) > 0 || n > membership.MaxPreviousCerts {
				t.Fatalf("exchange %d: %+v, %v", n+1, done, err)
			}
		}
		if m, _, err := l.Membership().Member(l.name); err != nil || len(m.PreviousCerts) > membership.MaxPreviousCerts/2 {
			t.Errorf("there is no capacity for the certificate that replaces this one: %d, %v", len(m.PreviousCerts), err)
		}
	})
}

func TestConcurrentCARotations(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		all := []string{"n1", "n2", "n3"}
		for i, err := range concurrent.Map(len(all), func(i int) error {
			done, err := tc.nodes[all[i]].RotateCA(t.Context(), "op", "")
			if err == nil && len(done.Pending) > 0 {
				err = fmt.Errorf("no certificate yet: %s", done.Pending)
			}
			return err
		}) {
			if err != nil {
				t.Errorf("%s: %v", all[i], err)
			}
		}
	})
}

// A joining node trusts the CA that its token names.
func TestNoTokenNamesAnOldCA(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l := tc.leader()
		tc.eventually("a token", func() error {
			_, err := l.NewToken(t.Context(), 1, time.Hour, "op")
			return err
		})
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		h, opts := tc.options(l)
		var hook atomic.Pointer[func()]
		newRand := h.Rand
		h.Rand = func(what string) *rand.Rand {
			if what == "cluster-token" {
				if do := hook.Swap(nil); do != nil {
					(*do)()
				}
			}
			return newRand(what)
		}
		var err error
		if l.Node, err = tc.open(h, opts); err != nil {
			t.Fatal(err)
		}
		if err := l.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		rotate := func() {
			if done, err := l.RotateCA(t.Context(), "op", ""); err != nil || len(done.Pending) > 0 {
				t.Errorf("%+v, %v", done, err)
			}
		}
		hook.Store(&rotate)
		if token, err := l.NewToken(t.Context(), 1, time.Hour, "op"); mail.KindOf(err) != mail.Unavailable {
			t.Errorf("token %s, %v", token.ID, err)
		}
		if all, err := l.Membership().Tokens(); err != nil || len(all) > 0 || hook.Load() != nil {
			t.Errorf("%d tokens are left, %v", len(all), err)
		}
	})
}

// The procedure after a theft is to remove the node and then rotate the CA.
func TestNodeRemovedBeforeRotationGetsRevokedError(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		off := tc.others(l)[0]
		tc.crash(off, 1)
		if _, err := command.Propose(t.Context(), l, membership.RemoveMember{Node: off.name, By: "op"}); err != nil {
			t.Fatal(err)
		}
		if _, err := l.RotateCA(t.Context(), "op", ""); err != nil {
			t.Fatal(err)
		}
		n, err := tc.open(tc.options(off))
		if err != nil {
			t.Fatal(err)
		}
		off.Node = n
		tc.eventually("the node detects its removal", func() error {
			var r *pki.AuthError
			if _, err := off.fetchStatus(t.Context(), l.name); !errors.As(err, &r) || r.Reason != pki.Revoked {
				return fmt.Errorf("got %v, want a revocation error", err)
			}
			return nil
		})
	})
}

// A member with a damaged record cannot record a new certificate, and its peers cannot recognize it by its key.
func TestDamagedMemberRecordBlocksCARotation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l := tc.leader()
		tc.eventually("a token", func() error {
			_, err := l.NewToken(t.Context(), 1, time.Hour, "op")
			return err
		})
		before := l.certs.identity.Load().CA
		if err := l.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(membership.Prefix+"m/n9"), []byte("no member")) }); err != nil {
			t.Fatal(err)
		}
		if _, err := l.RotateCA(t.Context(), "op", ""); mail.KindOf(err) != mail.Broken || !strings.Contains(err.Error(), "n9") {
			t.Error(err)
		}
		if ca, err := l.loadCA(); err != nil || !ca.Cert.Equal(before) {
			t.Error("it has another authority", err)
		}
	})
}

// waitInitialized waits until the first node has stored the cluster CA.
func (tc *testCluster) waitInitialized(l *testNode) {
	tc.t.Helper()
	tc.eventually("it has founded its cluster", func() error {
		_, ok, err := l.Membership().Authority()
		if err == nil && !ok {
			err = errors.New("it has no authority yet")
		}
		return err
	})
}
