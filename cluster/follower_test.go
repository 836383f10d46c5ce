package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// pair is a leader, n1, to which tests attach followers over an in-memory transport. They must run under simulate.
type pair struct {
	*fixture
	leaderTrans *raft.InmemTransport
	election    time.Duration // election timeout; 0 for that of a standalone node

	dropResponse func(attempts int) bool // decides whether an InstallSnapshot response is lost; may be nil

	transport raft.Transport // replaces leaderTrans as the transport of n1 if set
}

// inmemTransport is a raft.InmemTransport, or a wrapper around one.
type inmemTransport interface {
	raft.Transport
	raft.WithClose
	raft.WithPreVote
}

// delayedTransport makes the leader's requests take time. Raft repeats some of them without a pause, which would
// otherwise stop simulated time.
type delayedTransport struct{ inmemTransport }

func (d delayedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	time.Sleep(time.Millisecond)
	return d.inmemTransport.AppendEntries(id, target, args, resp)
}

func (d delayedTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	time.Sleep(150 * time.Millisecond)
	return d.inmemTransport.InstallSnapshot(id, target, args, resp, data)
}

// lossyTransport drops InstallSnapshot responses according to pair.dropResponse.
type lossyTransport struct {
	*raft.InmemTransport
	p        *pair
	attempts int // used by only one goroutine
}

func (l *lossyTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := l.InmemTransport.InstallSnapshot(id, target, args, resp, data)
	if l.attempts++; l.p.dropResponse(l.attempts) { // counts the attempt even if it has already timed out
		err = errors.New("the answer is lost")
	}
	return err
}

func newPair(t *testing.T) *pair { return newPairWithTimeout(t, 0) }

func newPairWithTimeout(t *testing.T, election time.Duration) *pair {
	p := &pair{fixture: &fixture{t: t, disk: crashfs.New()}, election: election}
	_, p.leaderTrans = raft.NewInmemTransportWithTimeout("n1", raftTimeout)
	p.startLeader()
	p.addAccount("jansen", 1<<30)
	p.addAccount("devries", 1<<30)
	return p
}

func (p *pair) startLeader() {
	p.t.Helper()
	h, o := p.options(false)
	o.transport, o.StandaloneElectionTimeout = p.leaderTrans, p.election
	if p.dropResponse != nil {
		o.transport = &lossyTransport{InmemTransport: p.leaderTrans, p: p}
	}
	if p.transport != nil {
		o.transport = p.transport
	}
	o.transport = delayedTransport{o.transport.(inmemTransport)}
	n, err := p.openNode(h, o)
	if err != nil {
		p.t.Fatal(err)
	}
	p.node = n
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		p.t.Fatal(err)
	}
}

// follower is a node that replicates from n1. By default its log starts with only n1's initial configuration entry.
type follower struct {
	*fixture
	name  string
	trans *raft.InmemTransport
	fs    host.FS // nil to use disk directly
}

func (p *pair) newFollower(name string, entries ...*raft.Log) *follower {
	p.t.Helper()
	f := &follower{fixture: &fixture{t: p.t, disk: crashfs.New()}, name: name}
	h, o := f.options(false)
	id, err := datadir.New(h, o.Dir, name, 1)
	if err != nil {
		p.t.Fatal(err)
	}
	if len(entries) == 0 {
		first := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
		entries = append(entries, &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(first)})
	}
	o.Node = name
	n := f.openOffline(h, o)
	if err := n.logs.StoreLogs(entries); err != nil {
		p.t.Fatal(err)
	}
	if err := n.logs.SetUint64([]byte(raftlog.CurrentTermKey), 1); err != nil {
		p.t.Fatal(err)
	}
	if err := n.closeStores(); err != nil {
		p.t.Fatal(err)
	}
	id.Ready = true // enables all startup checks
	if err := datadir.WriteIdentity(h, o.Dir, id); err != nil {
		p.t.Fatal(err)
	}
	f.join(p)
	return f
}

// openOffline opens the data directory without starting Raft.
func (f *follower) openOffline(h host.Host, o Options) *Node {
	f.t.Helper()
	n, err := openOffline(h, o)
	if err != nil {
		f.t.Fatal(err)
	}
	return n
}

// join starts the follower and connects it with n1.
func (f *follower) join(p *pair) {
	f.t.Helper()
	h, o := f.options(false)
	if f.fs != nil {
		h.FS = f.fs
	}
	o.Node = f.name
	_, f.trans = raft.NewInmemTransportWithTimeout(raft.ServerAddress(f.name), raftTimeout)
	o.transport, o.StandaloneElectionTimeout = f.trans, p.election
	f.trans.Connect("n1", p.leaderTrans)
	n, err := f.openNode(h, o)
	if err != nil {
		f.t.Fatal(err)
	}
	f.node = n
	p.leaderTrans.Connect(raft.ServerAddress(f.name), f.trans)
}

// waitCaughtUp waits until the follower has applied what n1 has.
func (f *follower) waitCaughtUp(p *pair) {
	f.t.Helper()
	applied := func(n *Node) uint64 {
		m, err := machine.Load(n.db)
		if err != nil {
			f.t.Fatal(err)
		}
		return m.Applied()
	}
	want := applied(p.node)
	for start := time.Now(); applied(f.node) < want; time.Sleep(5 * time.Millisecond) {
		if err := f.node.Failed(); err != nil {
			f.t.Fatal(err)
		}
		if time.Since(start) > 5*time.Minute {
			f.t.Fatalf("after five minutes the follower is at %d, and n1 was at %d: %v", applied(f.node), want, f.node.raft.Stats())
		}
	}
}

// wantSameState checks that the follower has n1's state and the given bodies. No proposal may be in flight.
func (f *follower) wantSameState(p *pair, bodies map[mail.ID]string) {
	f.t.Helper()
	f.waitCaughtUp(p)
	if hashOf(f.t, p.node.Spool()) != hashOf(f.t, f.node.Spool()) {
		f.t.Error("the rows of the follower are not those of n1")
	}
	for id, body := range bodies {
		if got := f.readBody("account/jansen", id); got != body {
			f.t.Errorf("body %s is read as %.20q at the follower", id, got)
		}
	}
}

// addSmallMail extends the log by count entries, and adds little to the state.
func (p *pair) addSmallMail(count int) {
	p.t.Helper()
	for n := range count {
		_, err := p.sendMail(testBody(n, 500), "jansen")
		p.must(err)
	}
}

func (p *pair) addNonvoter(name string) {
	p.t.Helper()
	if err := p.node.raft.AddNonvoter(raft.ServerID(name), raft.ServerAddress(name), 0, 10*time.Second).Error(); err != nil {
		p.t.Fatal(err)
	}
}

func (f *follower) verify() {
	f.t.Helper()
	h, o := f.options(false)
	report, err := datadir.Verify(h, o.Dir, f.name, atrest.Keyring{}, nil)
	if err != nil || !report.OK() || report.BlocksStart() {
		f.t.Errorf("verify finds %+v, %v", report, err)
	}
}

// A node added after a log truncation receives a snapshot while mail keeps arriving. It then continues from the
// log, and keeps all data across power cuts.
func TestLaggingNodeReceivesSnapshot(t *testing.T) {
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		rng := rand.New(rand.NewPCG(1, 2))
		bodies := p.addRandomMail(rng, 120)
		p.truncateLog()
		if p.firstIndex() == 1 {
			t.Fatal("the log was not cut")
		}
		f := p.newFollower("n2")
		stop := make(chan struct{})
		var senders sync.WaitGroup
		var mu sync.Mutex
		senders.Go(func() {
			for n := range 1000 {
				select {
				case <-stop:
					return
				default:
				}
				time.Sleep(time.Millisecond)
				body := testBody(n, n%2000)
				got, err := p.sendMail(body, "jansen", "devries")
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				bodies[got.ID] = body
				mu.Unlock()
				if n%50 == 0 {
					p.node.takeSnapshot()
				}
			}
		})
		p.addNonvoter("n2")
		f.waitCaughtUp(p)
		close(stop)
		senders.Wait()
		f.wantSameState(p, bodies)
		o, err := datadir.LoadOrigin(f.node.db)
		if err != nil || o.ID == "" {
			t.Errorf("the follower's rows came with the log: %+v, %v", o, err)
		}
		for cut := range uint64(3) {
			f.crash(cut)
			f.join(p)
			more := p.addRandomMail(rng, 30)
			maps.Copy(bodies, more)
			f.wantSameState(p, more)
			if cut == 1 {
				f.truncateLog()
			}
		}
		f.wantSameState(p, bodies)
		if err := f.node.Close(); err != nil {
			t.Error(err)
		}
		f.verify()
	})
}

// The power fails at various writes of a snapshot installation, more densely toward the end. The follower restarts
// and catches up, and never has a partially installed state.
func TestPowerCutDuringSnapshotInstall(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		bodies := p.addRandomMail(rand.New(rand.NewPCG(3, 4)), 12)
		for p.firstIndex() == 1 {
			p.addSmallMail(12)
			p.truncateLog()
		}
		seen := map[string]int{}
		for cut, number := int64(1), 0; ; number++ {
			switch cut += 3; {
			case cut < 90 && tier.Race:
				cut += 20
			case cut < 90:
				cut += 5
			case tier.Race:
				cut += 9
			}
			f := p.newFollower(fmt.Sprintf("f%d", number))
			f.node.Close()
			var mu sync.Mutex
			var after *crashfs.FS
			count := &countingFS{FS: host.MemFS(f.disk)}
			f.fs = count
			f.join(p)
			count.setHook(count.n.Load()+cut, func() {
				mu.Lock()
				defer mu.Unlock()
				after = f.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 7))})
			})
			p.addNonvoter(f.name)
			f.waitCaughtUp(p)
			if _, err := p.sendMail(testBody(number, 300), "jansen"); err != nil {
				t.Fatal(err)
			}
			f.waitCaughtUp(p) // this message arrives through the log, so the installation is complete
			mu.Lock()
			count.setHook(-1, nil)
			crashed := after
			mu.Unlock()
			if crashed != nil {
				p.leaderTrans.Disconnect(raft.ServerAddress(f.name))
				f.node.Close()
				f.disk, f.fs = crashed, nil
				seen[f.installState()]++
				f.verify()
				f.join(p)
			}
			f.wantSameState(p, bodies)
			f.node.Close()
			f.verify()
			if err := p.node.raft.RemoveServer(raft.ServerID(f.name), 0, 10*time.Second).Error(); err != nil {
				t.Fatal(err)
			}
			if crashed == nil {
				break
			}
		}
		t.Log(seen)
		// Concurrent writes shift the crash points, so a run may not see all five states. It must see crashes both
		// before and after the state is replaced.
		before, after := 0, 0
		for state, n := range seen {
			if strings.Contains(state, "old rows") {
				before += n
			} else {
				after += n
			}
		}
		if before == 0 || after == 0 {
			t.Errorf("power cuts came %d times before the rows were exchanged and %d times after", before, after)
		}
	})
}

// installState describes the snapshot stream, state and log that a power cut has left.
func (f *follower) installState() string {
	f.t.Helper()
	files, err := f.disk.List("/data/" + datadir.SnapshotDir)
	if err != nil {
		f.t.Fatal(err)
	}
	all := strings.Join(files, " ")
	stream := "none"
	if strings.Contains(all, ".install") {
		stream = "whole"
	} else if strings.Contains(all, ".rows") {
		stream = "a part"
	}
	log, err := raftlog.Check(host.MemFS(f.disk), nil, "/data/"+datadir.LogDir, 0, false)
	if err != nil {
		f.t.Fatal(err)
	}
	db, err := datadir.OpenState(host.MemFS(f.disk), "/data", datadir.DiscardLogger{}, kv.Options{FS: host.MemFS(f.disk), ReadOnly: true})
	if err != nil {
		f.t.Fatal(err)
	}
	o, err := datadir.LoadOrigin(db)
	err = errors.Join(err, db.Close())
	switch {
	case err != nil:
		f.t.Fatal(err)
	case o.ID == "":
		return stream + ", old rows, old log"
	case o.SupersedesLog(log.First()):
		return stream + ", new rows, old log"
	case log.Last() == 0:
		return stream + ", new rows, no log"
	}
	return stream + ", new rows, new log"
}

// A former leader has unreplicated entries that extend beyond the snapshot it receives. Raft still refers to them
// in memory after the installation.
func TestSnapshotSupersedesLog(t *testing.T) { testLogSuperseded(t, false) }

// The response to the first snapshot is lost or late, so the leader sends a second, newer one.
func TestTwoSnapshotsSupersedeLog(t *testing.T) { testLogSuperseded(t, true) }

func testLogSuperseded(t *testing.T, twice bool) {
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		p.node.Close()
		installed := make(chan struct{}) // closed when the final snapshot has been sent
		if !twice {
			close(installed)
		} else {
			p.dropResponse = func(attempts int) bool {
				if attempts == 2 {
					close(installed)
				}
				if attempts > 1 {
					return false
				}
				for end, _ := p.node.logs.LastIndex(); p.firstIndex() <= end; { // truncate n1's log past the first snapshot
					p.addSmallMail(12)
					p.truncateLog()
				}
				return true
			}
		}
		p.startLeader() // so that n1's entries have a later term
		bodies := p.addRandomMail(rand.New(rand.NewPCG(5, 6)), 100)
		p.truncateLog()
		last, err := p.node.logs.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		first := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
		entries := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(first)}}
		for i := uint64(2); i <= last+500; i++ {
			entries = append(entries, &raft.Log{Index: i, Term: 1, Data: []byte("never committed")})
		}
		f := p.newFollower("n2", entries...)
		p.addNonvoter("n2")
		<-installed
		f.wantSameState(p, bodies)
		if _, err := p.sendMail("behind the snapshot", "jansen"); err != nil {
			t.Fatal(err)
		}
		want, err := p.node.logs.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		// the follower must append entries, not just install snapshots
		for start, next := time.Now(), time.Second; ; time.Sleep(5 * time.Millisecond) {
			if time.Since(start) > next { // a late snapshot may have included that message
				next += time.Second
				if _, err := p.sendMail("and another one", "jansen"); err != nil {
					t.Fatal(err)
				}
			}
			if got, err := f.node.logs.LastIndex(); err != nil || got >= want {
				break
			} else if time.Since(start) > 5*time.Minute {
				t.Fatalf("the follower's log ends at %d, and that of n1 at %d", got, want)
			}
		}
		more := p.addRandomMail(rand.New(rand.NewPCG(7, 8)), 30)
		f.wantSameState(p, more)
		f.crash(1)
		f.join(p)
		f.wantSameState(p, more)
		f.node.Close()
		f.verify()
	})
}

// The follower's disk is temporarily too full to install a snapshot. The follower keeps its old state until a retry
// succeeds.
func TestFailedSnapshotInstallIsRetried(t *testing.T) {
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		bodies := p.addRandomMail(rand.New(rand.NewPCG(3, 4)), 30)
		for p.firstIndex() == 1 {
			p.addSmallMail(12)
			p.truncateLog()
		}
		f := p.newFollower("n2")
		f.node.Close()
		disk := &noTablesFS{FS: host.MemFS(f.disk)}
		disk.failures.Store(2)
		f.fs = disk
		f.join(p)
		p.addNonvoter("n2")
		f.wantSameState(p, bodies)
		if left := disk.failures.Load(); left > 0 {
			t.Errorf("the disk was to be full %d times more", left)
		}
		f.node.Close()
		f.verify()
	})
}

// noTablesFS fails the creation of snapshot table files with ENOSPC a set number of times.
type noTablesFS struct {
	host.FS
	failures atomic.Int64
}

func (f *noTablesFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.Contains(name, "/tables/") && f.failures.Add(-1) >= 0 {
		return nil, syscall.ENOSPC
	}
	return f.FS.Create(name, c)
}

// offlineOptions returns a host and options for offline access to a data directory.
func offlineOptions(disk vfs.FS, dir, node string) (host.Host, Options) {
	h := host.Host{FS: host.MemFS(disk), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(3, 4)) }}
	return h, Options{Dir: dir, Node: node, Settings: machine.DefaultSettings(), Registry: metric.New(), Log: slog.New(slog.DiscardHandler),
		SegmentBytes: 16 << 10, LogBytes: 16 << 10, CacheBytes: testCacheBytes, MemTableBytes: testMemTableBytes}
}
