package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"
)

// startAs starts the fixture's node under another name.
func (fx *fixture) startAs(name string) {
	fx.t.Helper()
	h, o := fx.options(false)
	o.Node = name
	n, err := Open(h, o)
	if err != nil {
		fx.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(fx.t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		fx.t.Fatal(err)
	}
	fx.node = n
}

// powerCutsDuring runs op on disk, and returns what a power cut would have left before each step-th write and at the
// end.
func powerCutsDuring(disk *crashfs.FS, step int64, op func(host.Host)) (cuts []*crashfs.FS) {
	fs := &countingFS{FS: host.MemFS(disk)}
	cut := func() {
		cuts = append(cuts, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(len(cuts)), 7))}))
		fs.hookAt.Store(fs.n.Load() + step)
	}
	fs.setHook(1, cut)
	h := host.System()
	h.FS = fs
	op(h)
	return append(cuts, disk.CrashClone(vfs.CrashCloneCfg{}))
}

func TestRenameKeepsMailThroughPowerCuts(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		sent, err := fx.sendMail("kept", "jansen")
		if err != nil {
			t.Fatal(err)
		}
		fx.crash(1) // the message is only in the log
		cuts := powerCutsDuring(fx.disk, 1, func(h host.Host) {
			if previous, err := Rename(h, "/data", "mx1", atrest.Keyring{}); err != nil || previous != "n1" {
				t.Fatalf("previous name %q, %v", previous, err)
			}
		})
		for i, disk := range cuts {
			after := &fixture{t: t, disk: disk}
			name := []string{"n1", "mx1", "other"}[i%3]
			after.startAs(name)
			if got := after.readBody("account/jansen", sent.ID); got != "kept" {
				t.Errorf("cut %d: the message is %q", i, got)
			}
			if _, err := after.sendMail("new", "jansen"); err != nil || after.node.Leader() != name {
				t.Errorf("cut %d: the leader is %q, want %q; new mail: %v", i, after.node.Leader(), name, err)
			}
			if id := after.node.Identity(); id.Cluster != fx.node.Identity().Cluster || id.Renaming {
				t.Errorf("cut %d: identity %+v", i, id)
			}
			after.node.Close()
		}
	})
}

func TestRenameBeforeTheFirstStart(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: crashfs.New()}
	h, _ := fx.options(false)
	if _, err := bootstrap.Init(h, "/data", "n1", time.Now()); err != nil {
		t.Fatal(err)
	}
	fx.startAs("mx1")
	defer fx.node.Close()
	fx.addAccount("jansen", 1<<20)
}

func TestOnlyMemberIsRenamedAndAdmitsItsFormerName(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		first := tc.nodes["n1"]
		tc.addAccount(first, "jansen")
		sent, err := first.sendMail(t.Context(), "kept", "jansen")
		if err != nil {
			t.Fatal(err)
		}
		first.Close()
		delete(tc.nodes, "n1")
		first.name, tc.nodes["mx1"] = "mx1", first
		tc.start(first)
		second := tc.join("n1")
		tc.waitConverged()
		if _, ok, err := second.Spool().Message(spool.AccountQueue("jansen"), sent.ID); !ok || err != nil {
			t.Errorf("the new node lacks the message: %v", err)
		}

		// Now that both have a peer, neither can be renamed, even if its peers file is lost.
		for _, tn := range []*testNode{first, second} {
			tn.Close()
			for range 2 {
				h, o := tc.options(tn)
				o.Node = "other"
				n, err := tc.open(h, o)
				if err == nil {
					n.Close()
				}
				if want := fmt.Sprintf("belongs to node %q", tn.name); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("error %v, want %q", err, want)
				}
				tn.disk.Remove("/data/" + datadir.PeersName)
			}
		}
	})
}

func TestNewNodeDoesNotElectItselfFromAnEarlyLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t) // its log has n1 as the only voter
		fx.node.Close()
		h, o := fx.options(false)
		n, err := openOffline(h, o)
		if err != nil {
			t.Fatal(err)
		}
		defer n.closeStores()
		n.identity.Joined, n.identity.Ready = true, false
		for admittedAt, refused := range map[uint64]bool{1: false, 1000: true} {
			n.view.Store(viewFromPeers(&datadir.Peers{Applied: admittedAt}))
			if err := n.stableStore().Set([]byte("LastVoteCand"), []byte("n1")); (err != nil) != refused {
				t.Errorf("admitted at entry %d: %v", admittedAt, err)
			}
		}
	})
}

func TestNodeThatHeldAnAccountOrMailIsNotUnused(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]func(fx *fixture){
		"an account": func(fx *fixture) { fx.addAccount("jansen", 1<<20) },
		"a removed account": func(fx *fixture) {
			fx.addAccount("jansen", 1<<20)
			if _, err := propose[machine.None](t.Context(), &fx.node.proposer, directory.RemoveAccount{Login: "jansen", By: "test"}, nil); err != nil {
				t.Fatal(err)
			}
		},
		"message data": func(fx *fixture) {
			if _, err := fx.node.StageMirrorCopy(t.Context(), strings.NewReader("data"), 4); err != nil {
				t.Fatal(err)
			}
		},
		"a truncated log": func(fx *fixture) {
			for range 800 {
				fx.node.Barrier(t.Context())
			}
			fx.truncateLog()
		},
		"diverged state": func(fx *fixture) {
			fx.disk.MkdirAll("/data/diverged-1", 0o700)
			host.SyncDir(fx.disk, "/data")
		},
	} {
		fx := newFixture(t)
		use(fx)
		fx.crash(1)
		h, _ := fx.options(false)
		err := IfUnused(h, "/data", atrest.Keyring{}, func(datadir.Identity) error { return errors.New("accepted") })
		if mail.KindOf(err) != mail.Denied {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestUnusedNodeJoinsThroughPowerCuts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		member := tc.nodes["n1"]
		var token string
		tc.eventually("a token", func() error {
			issued, err := member.NewToken(t.Context(), 1, time.Hour, "test")
			token = issued.Text()
			return err
		})
		fx := newFixture(t)
		fx.node.Close()
		tn := &testNode{name: "n2", address: tc.freeAddress()}
		join := func(h host.Host, name, address string) error {
			h.Net = tc.net
			_, err := bootstrap.Join(t.Context(), h, bootstrap.JoinOptions{Dir: "/data", Node: name, Address: address, Token: token, Advertise: tn.address,
				IfUnused: func(fn func(datadir.Identity) error) error { return IfUnused(h, "/data", atrest.Keyring{}, fn) }})
			return err
		}
		// These attempts stop at the join request, because nothing listens at the address.
		unreachable := tc.freeAddress()
		var h host.Host
		for i, disk := range powerCutsDuring(fx.disk, 1, func(h host.Host) { join(h, "typo", unreachable) }) {
			tn.disk = disk
			h, _ = tc.options(tn)
			err := join(h, "n2", unreachable)
			id, _, lerr := datadir.LoadIdentity(h, "/data", "n2", false)
			if lerr != nil || id.Cluster != member.Identity().Cluster || id.MoveTo != "" {
				t.Fatalf("cut %d: identity %+v, %v, after %v", i, id, lerr, err)
			}
			if old, _, err := datadir.LoadIdentity(h, "/data/unused-1", "n1", false); err != nil || !old.Ready {
				t.Fatalf("cut %d: the previous data has identity %+v, %v", i, old, err)
			}
		}
		if err := join(h, "n2", member.address); err != nil {
			t.Fatal(err)
		}
		tc.nodes["n2"] = tn
		tc.start(tn)
		tc.addAccount(tn, "jansen")
		tc.waitConverged()
	})
}
