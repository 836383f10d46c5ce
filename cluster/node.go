package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/bootstrap"
	"bsmtpd/cluster/clock"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/fulldisk"
	"bsmtpd/cluster/logadapter"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/migrate"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/delivery/ippool"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Options say how a Node runs. Zero values mean the default beside them.
type Options struct {
	Dir             string // data directory
	Node            string // this node's name in the cluster
	Init            bool   // an empty data directory is meant: see openIdentity
	Version         string // of this build, for people
	Settings        machine.Settings
	ProviderDomains []mail.Domain // the provider's own mail domains, for Directory

	Keyring atrest.Keyring // the operator's keys at the start; see Node.FollowKey
	offline bool           // for a command, and no server: the keys only unlock

	// The port for other nodes. Listen empty: this node is alone, and has none.
	Listen          string        // HOST:PORT
	Advertise       string        // where other nodes reach it; empty: Listen
	Site            string        // where it stands, for people
	Learner         bool          // it wants no vote
	ElectionTimeout time.Duration // 750 ms: how long without a leader until an election

	// RPCHandlers answers further calls of other nodes, by path, from the moment in which the
	// port is open: Open may not have returned yet.
	RPCHandlers map[string]http.Handler

	// NotReady gives the reasons why no traffic should come to this node, for other
	// nodes' operators.
	NotReady func() []string
	// Warnings are what an operator must look at here beside Node.Warnings, for those who look at another node; nil: nothing.
	Warnings func() []string
	// SourceIPs gives the addresses from which this node pushes mail, for the same; nil: they are
	// not known yet, empty: the system chooses.
	SourceIPs func() []netip.Addr

	// IPPool gives those from which its mail to the world leaves, likewise.
	IPPool func() []ippool.Status

	// SharedSettings gives the settings that must be the same on all nodes, by name; likewise.
	SharedSettings func() map[string]string

	// Screen matches a message that is recovered from diverged state against the operators' rules.
	// header is the beginning of the message. If Screen is nil, there must be no rules.
	Screen func(ctx context.Context, a spool.EnqueueFiltered, header []byte) (rulebook.Screening, error)

	// Sandbox gives what this process has given up; likewise.
	Sandbox func() *host.SandboxStatus

	ApplyTimeout  time.Duration // 10 s: how long a command may wait to be committed
	Heartbeat     time.Duration // 50 ms: Election of a node that is alone
	SnapshotBytes int64         // 64 MiB of log between two snapshots
	LogBytes      int64         // 1 GiB, and at most an eighth of the disk: how much of the log is kept, see bodies.go
	MaxLogAge     time.Duration // 4 h: and for how long, where a domain has a mirror; see bodies_expiry.go
	SegmentBytes  int           // a file of the log: see raftlog.SegmentBytes
	CacheBytes    int64         // see kv.Options
	MemTableBytes uint64
	OpenFiles     int              // see kv.Options
	SimulatedTime bool             // for simulated time
	Wall          func() time.Time // the wall clock, for a simulated one that is wrong; nil: the system's

	Log      *slog.Logger
	Registry *metric.Registry

	// OnEffects is told what rows ask for, after they can be read. It must not
	// block: the log waits for it.
	OnEffects func([]spool.Effect)

	// OnLeadership is told true when this node begins to order commands, with all that was
	// committed before applied here, and false when it stops. It must not block.
	OnLeadership func(bool)

	// OnFatal is told once that the disk has failed. What was acknowledged is
	// still safe on it or on a majority; the process must stop and must not
	// believe this disk again without a check.
	OnFatal func(error)

	transport       raft.Transport // of a test that has several nodes
	rollbackTimeout time.Duration  // of a test on a slow machine; 0: rollbackCheckTimeout
	restartOf       *Node          // the start that found damage; its metrics are used again
	standalone      bool           // it is the last of its cluster, and nobody is to reach it: see Downgrade
}

// Node is this machine's part of the cluster. Each part sees only those that it stands on
// (doc.go draws them): whoever reads one of its methods knows what a line may touch. n is the
// node in all of them, as far as the part sees it.
type Node struct {
	base                 // what all parts stand on
	store                // the data directory
	bodies               // the texts of mail in the log
	encryption           // at rest
	network              // calls to other nodes
	members              // who is one, and where
	leaderState          // who leads
	clockSync            // what time it is
	proposer             // commands on their way into the log
	membershipReconciler // the cluster as its rows say that it should be
	logGuard             // what the others' logs had, and this one's
	comparer             // have all nodes the same rows?

	fsm      *fsm
	dropper  dropper
	recovery recovery // of mail from diverged state

	keptStates atomic.Pointer[[]keptState] // nil until removeDamagedStates has run

	closeOnce sync.Once
	closeErr  error
}

// trailingLogs stay in the log after a snapshot. At least one must, so that the
// guard at the next start can compare log and rows.
const trailingLogs = 64

func (o Options) withDefaults() Options {
	if o.ApplyTimeout == 0 {
		o.ApplyTimeout = 10 * time.Second
	}
	if o.Heartbeat == 0 {
		o.Heartbeat = 50 * time.Millisecond
	}
	if o.ElectionTimeout == 0 {
		o.ElectionTimeout = 750 * time.Millisecond
	}
	if o.Advertise == "" {
		o.Advertise = o.Listen
	}
	if o.SnapshotBytes == 0 {
		o.SnapshotBytes = 64 << 20
	}
	if o.LogBytes == 0 {
		o.LogBytes = 1 << 30
	}
	if o.MaxLogAge == 0 {
		o.MaxLogAge = 4 * time.Hour
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = raftlog.SegmentBytes(o.LogBytes, o.SnapshotBytes)
	}
	if o.Wall == nil {
		o.Wall = clock.Wall
	}
	return o
}

// Open opens the data directory and starts taking part in the cluster. The node
// answers proposals when WaitReady has returned.
func Open(h host.Host, o Options) (*Node, error) {
	n, err := open(h, o)
	return n, datadir.ExplainPermissions(h, o.Dir, err)
}

func open(h host.Host, o Options) (*Node, error) {
	o = o.withDefaults()
	resync, err := beginResync(h, o)
	if err != nil {
		return nil, err
	}
	id, err := openIdentity(h, o.Dir, o.Node, o.Init, mail.At(o.Wall()))
	if err != nil {
		return nil, err
	}
	n := newNode(h, o, id)
	n.resync.Store(resync)
	n.recovery.scan()
	if finished, err := n.runUnlessFailed(n.open); err != nil {
		if !finished {
			return nil, err // what it has opened, or will, is its own
		}
		closed, cerr := n.runUnlessFailed(n.closeStores)
		if closed && n.repairAtStart(err) {
			o.restartOf = n
			return open(h, o)
		}
		return nil, errors.Join(err, cerr)
	}
	if !o.SimulatedTime {
		n.diskRetrier.Enable()
	}
	close(n.started)
	n.wg.Go(n.leadershipLoop)
	n.wg.Go(n.reconcileLoop)
	n.wg.Go(n.recheckLoop)
	n.wg.Go(n.catchUpLoop)
	n.wg.Go(n.reclaimLoop)
	n.wg.Go(n.rekeyLoop)
	n.wg.Go(n.damageLoop)
	n.wg.Go(n.resyncLoop)
	if n.link != nil {
		for _, loop := range []func(){n.memberRefreshLoop, n.leaderlessLoop, n.advertiseLoop, n.watchQuorum, n.clockLoop, n.rollbackCheckLoop, n.syncAppliedLoop, n.compareLoop, n.repairLoop, n.removeDamagedStates} {
			n.wg.Go(loop)
		}
	}
	n.wg.Add(1)
	go n.snapshotLoop()
	n.wg.Go(func() { n.logs.Run(n.stop) })
	return n, nil
}

// openIdentity is datadir.LoadIdentity for a start: it makes the directory of a new node, and
// refuses one whose node was not let in.
func openIdentity(h host.Host, dir, node string, init bool, now mail.Time) (datadir.Identity, error) {
	id, fresh, err := datadir.LoadIdentity(h, dir, node, init)
	switch {
	case err != nil:
		return datadir.Identity{}, err
	case fresh:
		id, err = datadir.New(h, dir, node, now)
	case id.Joined:
		err = bootstrap.CheckAdmitted(h, dir, id)
	}
	if err != nil {
		return id, err
	}
	// What is in it is the customers' mail, whatever an installer thought.
	if err := h.FS.Chmod(dir, 0o700); err != nil {
		return datadir.Identity{}, fmt.Errorf("restrict data directory permissions: %w", err)
	}
	return id, nil
}

func newNode(h host.Host, o Options, id datadir.Identity) *Node {
	n := &Node{}
	n.base = base{opts: o, host: h, identity: id, log: o.Log, stop: make(chan struct{}), failing: make(chan struct{})}
	if n.damage.found = make(chan struct{}, 1); o.restartOf != nil {
		n.metrics = o.restartOf.metrics
	} else {
		n.metrics = newMetrics(o.Registry)
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.diskRetrier = fulldisk.NewRetrier(n.log, n.stop, n.failing)
	n.started = make(chan struct{})
	n.identityLock = make(chan struct{}, 1)
	n.dropper.reports, n.dropper.files = make(chan *kv.DamageError, maxDamageReports), map[string]bool{}

	n.store.base, n.stateLock = &n.base, make(chan struct{}, 1)
	n.bodies.store, n.reclaimWake, n.rekeyRequests = &n.store, make(chan struct{}, 1), make(chan chan error)
	n.encryption.bodies, n.keyStoreLock, n.rekeyWake = &n.bodies, make(chan struct{}, 1), make(chan struct{}, 1)
	n.network.store = &n.store
	n.members.network, n.reconcileWake, n.recheckWake, n.unknownPeers.refreshWake = &n.network, make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	n.view.Store(&memberView{peers: &datadir.Peers{}})
	n.leaderState.members, n.departure = &n.members, departure{leaving: make(chan struct{}), quorumLost: make(chan struct{})}
	n.clockSync.leaderState = &n.leaderState
	n.clockSynced.Store(o.Listen == "")
	n.proposer.clockSync = &n.clockSync
	n.initProposer(h.Rand("cluster-process").Uint64())
	n.membershipReconciler.proposer = &n.proposer
	n.logGuard.members, n.divergedPeers.nodes = &n.members, map[string]bool{}
	n.recovery.proposer = &n.proposer
	n.comparer.proposer, n.compareQueue = &n.proposer, make(chan compareSnapshot, 1)
	return n
}

func (n *Node) open() error {
	if err := n.openStores(); err != nil {
		return err
	}
	if err := n.openLink(); err != nil {
		return err
	}
	return n.startRaft()
}

// openStores opens what stands in the data directory, and looks whether it belongs
// together.
func (n *Node) openStores() error {
	if err := n.unlockKeys(); err != nil {
		return err
	}
	for _, sub := range []string{datadir.LogDir, datadir.StateDir, datadir.SnapshotDir, datadir.RetainedDir} {
		if err := n.host.FS.MkdirAll(path.Join(n.opts.Dir, sub), 0o700); err != nil {
			return fmt.Errorf("create data subdirectory: %w", err)
		}
	}
	if err := host.SyncDir(n.host.FS, n.opts.Dir); err != nil {
		return err
	}
	dir := path.Join(n.opts.Dir, datadir.LogDir)
	if u, err := n.host.FS.GetDiskUsage(n.opts.Dir); err == nil && u.TotalBytes > 0 {
		n.opts.LogBytes = min(n.opts.LogBytes, int64(u.TotalBytes/logDiskDivisor))
	}
	last, err := datadir.Inspect(n.host.FS, n.opts.Dir, n.dataKeys, n.identity.Ready, n.log, n.stateLogger())
	if err != nil {
		return err
	}
	if err := n.openState(); err != nil {
		return err
	}
	n.logs, err = raftlog.Open(raftlog.Options{
		FS: n.host.FS, Keys: n.dataKeys, Dir: dir, SegmentBytes: n.opts.SegmentBytes, LastIndex: last, SingleNode: n.opts.Listen == "", Retrier: n.diskRetrier, Logger: logadapter.Raft(n.log),
		FatalError: n.Failed, Fail: n.fail, Compact: n.truncateLog, OnStored: n.metrics.observeSync,
	})
	if err != nil {
		return err
	}
	n.snaps = snapshots.New(n.host.FS, n.stateFS, path.Join(n.opts.Dir, datadir.SnapshotDir),
		snapshots.Node{Cluster: n.identity.Cluster, Name: n.identity.Node, NewStream: n.openFollowerStream, Accept: n.acceptSnapshot})
	if err := n.openApplied(); err != nil {
		return err
	}
	if err := n.finishInstall(); err != nil {
		return err
	}
	if n.retained, err = bodystore.OpenRetained(n.host.FS, n.dataKeys, path.Join(n.opts.Dir, datadir.RetainedDir), n.db); err == nil {
		err = n.retained.RemoveOrphans()
	}
	if err != nil {
		return err
	}
	n.updateRetainedMetric()
	n.chunks = bodystore.New(n.logs.WAL, n.retained, n.reportDamage)
	m, err := machine.Load(n.db)
	if err != nil {
		return err
	}
	if err := n.requireProtocol(m.Protocol()); err != nil {
		return err
	}
	if err := n.checkContinuity(m.Applied()); err != nil {
		return err
	}
	if err := n.trafficCounter.Load(n.db, m.Now()); err != nil {
		return err
	}
	m.BodiesInLog = true
	n.clock = clock.New(n.opts.Wall, m.Now(), n.log, n.metrics.clock)
	n.fsm = newFSM(n, m)
	return nil
}

// openState opens the state database for good.
func (n *Node) openState() (err error) {
	if n.dropper.dropped, err = datadir.LoadDropped(n.host, n.opts.Dir); err != nil {
		n.log.Warn("it is not known whether damaged records were dropped earlier", "error", err)
	}
	n.db, err = datadir.OpenState(n.host.FS, n.opts.Dir, n.stateLogger(), kv.Options{FS: fulldisk.StateFS{FS: n.stateFS, Retrier: n.diskRetrier}, CacheBytes: n.opts.CacheBytes,
		MemTableBytes: n.opts.MemTableBytes, OpenFiles: n.opts.OpenFiles, MustExist: n.identity.Ready, OnDamage: n.onStateDamage})
	if err = errors.Join(err, n.Failed()); err != nil {
		return err
	}
	if n.identity, err = migrate.Upgrade(n.host, n.opts.Dir, n.identity, n.db, n.log); err != nil {
		return err
	}
	return n.applyKeysAtStart() // not before: the database's lock says that the directory is this process's
}

// checkContinuity refuses a log and rows that cannot belong together: a part of
// the directory was lost or comes from another time. Going on would silently
// drop acknowledged mail.
func (n *Node) checkContinuity(applied uint64) error {
	ends, err := n.logs.Bounds()
	if err != nil {
		return err
	}
	metas, err := n.snaps.List()
	if err != nil {
		return err
	}
	origin, err := datadir.LoadOrigin(n.db)
	if err != nil {
		return err
	}
	return datadir.CheckContinuity(n.opts.Dir, n.identity.Ready, ends, applied, origin, metas)
}

// IsLeader reports whether this node orders commands now.
func (n *leaderState) IsLeader() bool { return n.raft.State() == raft.Leader }
