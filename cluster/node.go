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

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/consensus/clock"
	"bsmtpd/cluster/consensus/logadapter"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/disk/migrate"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/cluster/objects/objcache"
	"bsmtpd/delivery/ippool"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Options configures a Node. Zero values select the defaults.
type Options struct {
	Dir             string // data directory
	Node            string // this node's name in the cluster
	Init            bool   // allow initializing an empty data directory; see openIdentity
	Version         string // build version, for display
	Settings        machine.Settings
	ProviderDomains []mail.Domain        // the provider's own mail domains, for Directory
	Delimiters      directory.Delimiters // the recipient delimiters, for Directory

	Keyring atrest.Keyring // the operator's keys at startup; see Node.ApplyKeys
	offline bool           // opened by openOffline; Keyring only unlocks the data

	// The cluster port. If Listen is empty, the node is standalone and opens no port.
	Listen          string        // HOST:PORT
	Advertise       string        // address that peers dial; default Listen
	Site            string        // location, for display
	Learner         bool          // run as a non-voting member
	ElectionTimeout time.Duration // time without a leader before an election; default 750 ms

	// RPCHandlers serves additional RPCs from peers, by path. The handlers are called as soon as the port is open,
	// possibly before Open returns.
	RPCHandlers map[string]http.Handler

	// CheckObjectStore returns an error unless ObjectStore is reachable and is the cluster's. Backups need it to read
	// remote chunks.
	CheckObjectStore func(context.Context) error

	// NotReady returns the reasons why this node should receive no traffic, for SelfStatus.
	NotReady func() []string
	// IsDiskFull reports whether a full disk is among those reasons.
	IsDiskFull func() bool
	// Warnings returns the warnings that SelfStatus reports in addition to Node.Warnings. It may be nil.
	Warnings func() wire.Warnings
	// PauseReason returns why this node starts no deliveries, with the remedy, or "". Such a node is unfit to lead. It
	// must not block, and may be nil.
	PauseReason func() string
	// DeliveryFaults returns why nodes cannot deliver mail, by name, if this node is the leader. It must not block, and
	// may be nil.
	DeliveryFaults func() map[string]string
	// SourceIPs returns the source addresses of this node's pushes, for SelfStatus. The result is nil if they are
	// not known yet, and empty if the operating system chooses.
	SourceIPs func() []netip.Addr

	// IPPool returns the source addresses of this node's outbound mail, for SelfStatus.
	IPPool func() []ippool.Status

	// SharedSettings returns the settings that must be equal on all nodes, by name, for SelfStatus. Only Status
	// requests all of them, because status polls are frequent.
	SharedSettings func(all bool) map[string]string

	// JoinSettings returns the JSON for pki.JoinReply.Settings. It may be nil.
	JoinSettings func() ([]byte, error)

	// Screen matches a message that is recovered from diverged state against the operators' rules.
	// header is the beginning of the message. If Screen is nil, there must be no rules.
	Screen func(ctx context.Context, a spool.EnqueueFiltered, header []byte) (rulebook.Screening, error)

	// SignNotice returns the DKIM-Signature headers for the notice that a command carries, or "". It may be nil.
	SignNotice func(ctx context.Context, message []byte) string

	// ObjectStore returns the node's current object store, and ObjectCacheBytes the size of its cache. Both may be nil.
	ObjectStore      func() (objstore.Store, error)
	ObjectCacheBytes func() int64

	// RollbackWindow returns how long this node must have run this release before the upgrade is finalized
	// automatically. If it is nil or returns false, only an operator finalizes it.
	RollbackWindow func() (time.Duration, bool)

	// Sandbox returns the sandbox restrictions of this process, for SelfStatus.
	Sandbox func() *host.SandboxStatus

	ApplyTimeout              time.Duration // how long a command may wait to be committed; default 10 s
	StandaloneElectionTimeout time.Duration // election timeout of a standalone node; default 50 ms
	SnapshotBytes             int64         // log bytes between snapshots; default 64 MiB
	LogBytes                  int64         // log size to keep, at most 1/8 of the disk (bodies.go); default 1 GiB
	MirrorLogAge              time.Duration // age limit while a domain has a mirror (bodies_expiry.go); default 4 h
	SegmentBytes              int           // size of a log segment; default from raftlog.SegmentBytes
	CacheBytes                int64         // see kv.Options
	MemTableBytes             uint64
	OpenFiles                 int              // see kv.Options
	SimulatedTime             bool             // the node runs in a simulation with a fake clock
	Wall                      func() time.Time // wall clock, which tests can skew; default is the system clock

	Log      *slog.Logger
	Registry *metric.Registry

	// OnEffects receives the effects of applied commands, after their changes are readable. It must not block,
	// because it delays the application of further entries.
	OnEffects func([]spool.Effect)

	// OnLeadership is called with true when this node has become the leader and applied all earlier commits, and
	// with false when it loses leadership. It must not block.
	OnLeadership func(bool)

	// OnFatal is called once after a fatal error, such as a disk failure. Acknowledged data is still safe on this
	// disk or on a quorum. The process must exit, and must not trust the disk again without a check.
	OnFatal func(error)

	transport       raft.Transport // replaces the network transport in tests
	manualCleanup   bool           // for tests that inspect segments: no periodic expiry, pruning or reclaiming
	rollbackTimeout time.Duration  // for tests on slow machines; default rollbackCheckTimeout
	restartOf       *Node          // the failed start that found damage; its metrics are reused
}

// Node is the local member of a cluster. It consists of components, each of which can access only the components
// that it embeds (see the diagram in doc.go). A method's receiver type thus shows which state the method can touch.
// The receiver is named n in all components.
type Node struct {
	base                 // options, lifecycle and failure state
	store                // Raft log and state store
	bodies               // message bodies in the log
	encryption           // encryption at rest
	rpcClient            // RPCs to peers
	members              // membership and addresses
	leaderState          // Raft and leadership
	clockSync            // cluster time
	proposer             // batching and forwarding of commands
	membershipReconciler // keeps Raft and the member records consistent
	logGuard             // rollback and divergence detection
	comparer             // replica comparison

	fsm      *fsm
	dropper  dropper
	bodySync bodySync // transfers message bodies between members
	recovery recovery // requeues mail from diverged state

	keptStates atomic.Pointer[[]keptState] // nil until removeDamagedStates has run

	backupRunning atomic.Bool // see repository.Source.Running

	closeOnce sync.Once
	closeErr  error
}

// trailingLogs is the number of entries that stay in the log after a snapshot. It must be at least 1, so that
// checkContinuity can compare the log with the state store at the next start.
const trailingLogs = 64

func (o Options) withDefaults() Options {
	if o.ApplyTimeout == 0 {
		o.ApplyTimeout = 10 * time.Second
	}
	if o.StandaloneElectionTimeout == 0 {
		o.StandaloneElectionTimeout = 50 * time.Millisecond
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
	if o.MirrorLogAge == 0 {
		o.MirrorLogAge = 4 * time.Hour
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = raftlog.SegmentBytes(o.LogBytes, o.SnapshotBytes)
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	return o
}

// Open opens the data directory and starts the node. The node accepts proposals once WaitReady has returned.
func Open(h host.Host, o Options) (*Node, error) {
	n, err := open(h, o)
	return n, datadir.ExplainPermissions(h, o.Dir, err)
}

func open(h host.Host, o Options) (*Node, error) {
	o = o.withDefaults()
	previous, err := Rename(h, o.Dir, o.Node, o.Keyring)
	if err != nil {
		return nil, err
	}
	if previous != "" {
		o.Log.Warn("renamed this node, which has no peers, to match node.name", "from", previous, "to", o.Node)
	}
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
			return nil, err // the abandoned goroutine still owns the stores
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
	n.wg.Go(n.lagLoop)
	n.wg.Go(n.reclaimLoop)
	n.wg.Go(n.rekeyLoop)
	n.wg.Go(n.damageLoop)
	n.wg.Go(n.resyncLoop)
	n.wg.Go(n.finalizeLoop)
	if n.link != nil {
		for _, loop := range []func(){n.memberRefreshLoop, n.leaderlessLoop, n.advertiseLoop, n.watchQuorum, n.clockLoop, n.rollbackCheckLoop, n.syncAppliedLoop, n.compareLoop, n.repairLoop, n.bodyRepairLoop, n.removeDamagedStates} {
			n.wg.Go(loop)
		}
		n.wg.Go(n.removalCheckLoop)
		n.wg.Go(n.healthLoop)
		n.wg.Go(func() { n.bodySync.follower.Run(n.ctx) })
	}
	n.wg.Add(1)
	go n.snapshotLoop()
	n.wg.Go(func() { n.logs.Run(n.stop) })
	return n, nil
}

// openIdentity loads the identity at startup. It initializes the data directory of a new node, and rejects the
// directory of a joining node that has not been admitted.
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
	// The directory holds customers' mail, so override the permissions that an installer has set.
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
	n.offloadWake = make(chan struct{}, 1)
	n.trimRequests = make(chan trimRequest)
	n.segmentLock = make(chan struct{}, 1)
	n.objects = objcache.New(objcache.Deps{Store: o.ObjectStore, Size: o.ObjectCacheBytes, State: func() body.Reader { return body.Reader{R: n.db} },
		CatchUp: n.CatchUp, Proposer: n, Log: n.log, Metrics: n.metrics.objects})
	n.encryption.bodies, n.keyStoreLock, n.rekeyWake = &n.bodies, make(chan struct{}, 1), make(chan struct{}, 1)
	n.rpcClient.store = &n.store
	n.members.rpcClient, n.reconcileWake, n.recheckWake, n.unknownPeers.refreshWake = &n.rpcClient, make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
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
	if err := n.checkOwnRemoval(); err != nil {
		return err
	}
	n.openBodySync()
	return n.startRaft()
}

// openStores opens the log, state store, snapshots and retained segments, and checks that they are consistent.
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
	last, err := datadir.Inspect(n.host.FS, n.opts.Dir, n.dataKeys, n.identity.Ready, n.canRepair(), n.log, n.stateLogger())
	if err != nil {
		return err
	}
	if err := n.openState(); err != nil {
		return err
	}
	n.logs, err = raftlog.Open(raftlog.Options{
		FS: n.host.FS, Keys: n.dataKeys, Dir: dir, SegmentBytes: n.opts.SegmentBytes, LastIndex: last, SingleNode: n.opts.Listen == "", Retrier: n.diskRetrier, Logger: logadapter.Raft(n.log),
		FatalError: n.Failed, Fail: n.fail, Compact: n.truncateLog, OnStored: n.onStored,
	})
	if err != nil {
		return err
	}
	n.snaps = snapshots.New(n.host.FS, n.stateFS, path.Join(n.opts.Dir, datadir.SnapshotDir),
		snapshots.Node{Cluster: n.identity.Cluster, Name: n.identity.Node, NewStream: n.openFollowerStream, Accept: n.acceptSnapshot, CopyBytes: n.installCopyBytes})
	if err := n.openApplied(); err != nil {
		return err
	}
	if err := n.openBodies(); err != nil {
		return err
	}
	if err := n.finishInstall(); err != nil {
		return err
	}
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
	if err := n.checkNoDowngrade(m.Applied()); err != nil {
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

// openState opens the state store for writing, upgrades its format and applies the configured keys.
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
	return n.applyKeysAtStart() // only now, because the database lock gives exclusive use of the directory
}

// checkContinuity returns an error if the log and the state store do not match, because part of the directory was
// lost or restored from a different time. Starting anyway would silently drop acknowledged mail.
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

// checkNoDowngrade returns an error if the log has an unapplied downgrade. Applying the log would find it too, but by
// then the node may have appended entries that release 1.2.0 cannot apply.
func (n *Node) checkNoDowngrade(applied uint64) error {
	last, err := n.logs.LastIndex()
	for i := applied + 1; i <= last; i++ {
		var l raft.Log
		if n.logs.GetLog(i, &l) != nil || l.Type != raft.LogCommand { // other checks report damage
			continue
		}
		if bug := machine.FindDowngrade(i, l.Data); bug != nil {
			return fmt.Errorf("%w; %s", bug, datadir.BugAdvice(bug, datadir.SalvageOptions{From: n.opts.Dir}))
		}
	}
	return err
}

// IsLeader reports whether this node is the Raft leader.
func (n *leaderState) IsLeader() bool { return n.raft.State() == raft.Leader }
