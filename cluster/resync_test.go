package cluster

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/metric"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// With two nodes, the leader can be elected only with the vote of the node in the resync.
func TestAResyncReplacesUnreadableFiles(t *testing.T) {
	for _, lost := range []string{datadir.StateDir, datadir.LogDir} {
		t.Run(lost, func(t *testing.T) {
			s := newSeveral(t, 2, nil)
			s.account(s.leader(), "jansen")
			first := s.nodes["n1"]
			first.store(t, "account/jansen", "acknowledged")
			s.equal()
			end, _ := first.stands()
			term := first.raft.CurrentTerm()
			s.kill(first)
			h, _ := s.options(first)
			if err := first.disk.RemoveAll("/data/" + lost); err != nil {
				t.Fatal(err)
			}
			if err := datadir.RequestResync(h, "/data", "test"); err != nil {
				t.Fatal(err)
			}
			first = s.boot(first)
			s.equal()
			s.eventually("the resync ends", func() error {
				r, err := datadir.LoadResync(first.host, "/data")
				if old, _ := datadir.OldDirs(first.host, "/data", datadir.DamagedPrefix); err != nil || r != nil || len(old) > 0 {
					return fmt.Errorf("marker %+v, old state %q, %v", r, old, err)
				}
				return nil
			})
			if now, _ := first.stands(); now.before(end) || first.raft.CurrentTerm() < term || first.messages(t, "account/jansen") != 1 {
				t.Errorf("the log ends at %v in term %d; it ended at %v in term %d", now, first.raft.CurrentTerm(), end, term)
			}
		})
	}
}

func TestANodeInAResyncKeepsItsPromises(t *testing.T) {
	s := newSeveral(t, 2, nil)
	s.equal()
	first := s.nodes["n1"]
	end, _ := first.stands()
	term := first.raft.CurrentTerm()
	s.kill(s.nodes["n2"])
	s.kill(first)
	h, _ := s.options(first)
	if err := datadir.RequestResync(h, "/data", "test"); err != nil {
		t.Fatal(err)
	}
	for range 2 { // a restart must not lose them
		first = s.boot(first)
		if !first.withholds(standing{end.Index - 1, end.Term}) || first.withholds(standing{end.Index + 100, end.Term}) {
			t.Errorf("it votes by %+v; its log ended at %v", first.lapse.Load(), end)
		}
		if voted, _ := first.logs.GetUint64([]byte("LastVoteTerm")); voted < term {
			t.Errorf("it may vote again in term %d", term)
		}
		if first.stable().Set([]byte("LastVoteCand"), []byte("n1")) == nil {
			t.Error("it may vote for itself")
		}
		s.kill(first)
	}
}

func TestANodeWithoutPeersIgnoresAResync(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	w.node.Close()
	if err := datadir.RequestResync(w.node.host, "/data", "test"); err != nil {
		t.Fatal(err)
	}
	if r, err := beginResync(w.node.host, w.node.opts); r != nil || err != nil {
		t.Fatal(r, err)
	}
	if _, err := w.disk.Stat("/data/" + datadir.StateDir); err != nil {
		t.Error(err)
	}
}

func TestAResyncKeepsTheOldStateAcrossACrashAtEveryStep(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	if _, err := w.mail("acknowledged", "jansen"); err != nil {
		t.Fatal(err)
	}
	w.node.Close()
	h, rng := w.node.host, rand.New(rand.NewPCG(1, 2))
	if err := (datadir.Resync{Diverged: true, Manual: true}).Request(h, "/data"); err != nil {
		t.Fatal(err)
	}
	begin := func(files vfs.FS) *datadir.Resync {
		h.FS = host.MadeFS(files)
		r, err := datadir.LoadResync(h, "/data")
		if err == nil {
			err = r.Begin(h, "/data", "", atrest.Given{})
		}
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	var crashed []*vfs.MemFS
	want := begin(errorfs.Wrap(w.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync {
			crashed = append(crashed, w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
		}
		return nil
	})))
	for step, disk := range crashed {
		if got := begin(disk); *got != *want || got.Unknown || got.LastIndex == 0 {
			t.Fatalf("step %d: the marker is %+v, want %+v", step, got, want)
		}
		old, err := openStill(h, Options{Dir: "/data/" + want.OldDir, Log: slog.New(slog.DiscardHandler), Registry: metric.New(), SegmentBytes: 4 << 10})
		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		if got := (&one{Node: old}).contents(t); len(got) != 1 {
			t.Errorf("step %d: the old state has %v", step, got)
		}
		old.closeStores()
	}
}
