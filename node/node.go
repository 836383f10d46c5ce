// Package node builds one server from its components, and runs it until it is stopped. [New] creates a [Node] from
// [Options]. Wiring belongs here: each service package declares the small interfaces that it needs, and node
// implements them with the cluster and the other services.
//
// Sub-packages:
//
//	backup        scheduled backups, and the jobs on backup repositories
//	clusteradmin  the cluster operations of the API: status, join tokens, node removal and backups
//	config        loads, validates and watches the configuration
//	housekeeping  the leader's periodic expiry, key rotation and migration tasks
//	mover         moves accounts to and from other clusters
//	screening     applies operator rules and makes mirror copies when mail enters a queue
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus/collectors"

	"bsmtpd/account/auth"
	"bsmtpd/account/auth/oidc"
	"bsmtpd/account/dnswatch"
	"bsmtpd/account/events/webhook"
	"bsmtpd/account/mirror"
	"bsmtpd/account/move/forwarder"
	"bsmtpd/account/port25/enforcer"
	"bsmtpd/account/postmaster"
	"bsmtpd/account/relay"
	"bsmtpd/api"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/disk/keysource"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/objects/offload"
	"bsmtpd/cluster/ownership"
	"bsmtpd/delivery"
	"bsmtpd/delivery/bounce"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/delivery/forward"
	"bsmtpd/delivery/ippool/monitor"
	"bsmtpd/delivery/notice"
	"bsmtpd/filter"
	"bsmtpd/filter/ldapsync"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/outbound/reputation"
	"bsmtpd/filter/rescan"
	"bsmtpd/filter/rulebook/enforce"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/dmarcreport"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/node/backup"
	"bsmtpd/node/clusteradmin"
	"bsmtpd/node/config"
	"bsmtpd/node/mover"
	"bsmtpd/portal"
	"bsmtpd/server/acme"
	"bsmtpd/server/etrn"
	"bsmtpd/server/loginevents"
	"bsmtpd/server/mailbox"
	"bsmtpd/server/pickup"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
	"bsmtpd/spool/history/recorder"
	"bsmtpd/spool/queuemetrics"
)

// ProtocolVersion is the newest protocol version that this build supports.
const ProtocolVersion = machine.ProtocolVersion

// ErrRemoved is matched by the error of New or Node.Run if the node was removed from its cluster.
var ErrRemoved = cluster.ErrRemoved

// Options holds the configuration and dependencies of a Node.
type Options struct {
	Config        *config.Config
	Source        config.Options // where to reload Config from; a nil FS disables reloading
	Host          host.Host
	Log           *slog.Logger
	Level         *slog.LevelVar // log level that a reload updates; may be nil
	Version       string
	Memory        mail.Size        // what the process may use; 0 if unknown
	Init          bool             // allow initializing an empty data directory
	SimulatedTime bool             // for simulated time: avoids periodic work while idle
	Wall          func() time.Time // see cluster.Options

	LogError func() error // returns the error that caused recent log lines to be dropped; may be nil

	// EnterSandbox is called after the ports are bound and the directories are created. It is nil if the node does
	// not have the process to itself.
	EnterSandbox func() (host.SandboxStatus, error)
}

// Node is one mail server, with all components from the listeners to the storage.
type Node struct {
	opts     Options
	log      *slog.Logger
	reg      *metric.Registry
	traces   *smtptrace.Registry
	hostname string

	testCopy   bool      // see testcopy.go
	backupHost host.Host // opts.Host, except on a test copy

	cluster          *cluster.Node
	catchUp          *clusteradmin.CatchUpMonitor
	diskSpace        *fulldisk.Monitor
	queueMetrics     *queuemetrics.Collector
	filter           *filter.Filter
	refusalRecorder  *recorder.Recorder
	historyRetention atomic.Int64 // a time.Duration
	historySubjects  atomic.Bool
	outbound         *outbound.Checker
	auth             *auth.Authenticator
	ipMonitor        *monitor.Monitor
	srsMX            *forward.MXChecker
	customerMonitor  *monitor.CustomerMonitor
	spfMonitor       *outbound.SPFMonitor
	dnsWatcher       *dnswatch.Watcher
	ldapSync         *ldapsync.Syncer
	pickup           *pickup.Collector
	etrn             *etrn.Service
	mailbox          *mailbox.Service
	mirror           atomic.Pointer[mirror.Service] // atomic because RPCs can arrive while the node is being built
	forward          *forward.Forwarder
	abuseCollector   *reputation.Collector // collects abuse signals about customers' servers
	reputation       *reputation.Enforcer
	ruleEnforcer     *enforce.Enforcer
	rescanner        *rescan.Rescanner
	abuseNotifier    *notice.AbuseNotifier
	port25           *enforcer.Enforcer
	webhooks         *webhook.Sender
	acme             *acme.Manager
	smtpd            *smtpd.Server
	loginEvents      *loginevents.Server
	tlsPolicies      *resolver.Resolver
	dmarcReports     *dmarcreport.Reporter
	delivery         *delivery.Scheduler
	housekeeper      *delivery.Housekeeper
	bounce           *bounce.Service
	problemNotifier  *notice.ProblemNotifier
	outageNotifier   *notice.OutageNotifier
	digester         *notice.Digester
	quotaNotifier    *notice.QuotaNotifier
	backups          *backup.Service
	objects          *offload.Service
	owner            *ownership.Service // nil on a test copy
	mover            *mover.Service
	moveForwarder    *forwarder.Service
	api              *api.Server
	portal           *portal.Server
	configWatcher    *config.Watcher
	sharedSettings   atomic.Pointer[config.Shared]
	leadership       leaderNotifier
	keySource        *keysource.Watcher
	clientCerts      delivery.ClientCerts
	dispatcher       *dispatch.Dispatcher // nil on a standalone node
	scheduler        schedulerRef         // refers to delivery, for calls that arrive while the node is being built

	postmaster    *postmaster.Mailbox
	catalog       atomic.Pointer[offerCatalog]
	portalURL     atomic.Pointer[string]        // the portal's public URL
	operator      atomic.Value                  // the string smtpd.postmaster
	appliedConfig atomic.Pointer[config.Config] // the configuration as of the last reload
	require2FA    atomic.Bool                   // staff must use two-factor authentication
	oidc          *oidc.Issuer                  // OpenID Connect provider for staff logins

	sandbox atomic.Pointer[host.SandboxStatus] // nil unless EnterSandbox has run

	ready    atomic.Bool
	readyCh  chan struct{} // closed when ready is set
	activeCh chan struct{} // closed when the node handles mail; see start
	stopping atomic.Bool
	fatalErr chan error // capacity 1; receives an unrecoverable storage error
}

// New opens the data directory, builds all components and binds all ports. Clients are not served until Run is
// called.
func New(o Options) (*Node, error) {
	o.Host = o.Config.Delivery.WithResolver(withDataDirOwner(o.Host, o.Config.Node))
	n := &Node{opts: o, log: o.Log, reg: metric.New(), traces: smtptrace.New(o.Config.Node.Name), hostname: o.Config.Node.Hostname, fatalErr: make(chan error, 1), readyCh: make(chan struct{}), activeCh: make(chan struct{})}
	if n.backupHost, n.testCopy = o.Host, IsTestCopy(o.Host, o.Config.Node.DataDir); n.testCopy {
		n.opts.Host = silence(o.Host)
		n.log.Warn(wire.TestCopyNotice)
	}
	if n.hostname == "" && o.Host.Name != nil {
		n.hostname = o.Host.Name()
	}
	n.reg.Register(collectors.NewGoCollector())
	n.reg.Register(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{Namespace: metric.Namespace}))
	n.acme = n.newACME() // before the cluster, which passes RPCs to it
	n.objects = n.newObjects()
	if err := n.openCluster(); err != nil {
		return nil, err
	}
	n.buildOwnership()
	n.objects.Attach(n.cluster, n.owner.Lost)
	n.traces.OwnerOf = n.ownerOf
	if err := n.build(); err != nil {
		return nil, errors.Join(err, n.cluster.Close())
	}
	err := n.listen()
	if err == nil {
		err = n.enterSandbox()
	}
	if err != nil {
		return nil, errors.Join(err, n.closeListeners(), n.cluster.Close())
	}
	n.advertiseSettings(n.opts.Config)
	return n, nil
}

func (n *Node) openCluster() error {
	c := n.opts.Config
	_, files, _, err := config.FitFileLimit(*c, n.opts.maxOpenFiles())
	if err != nil {
		return err
	}
	keyring, err := keysource.LoadDurable(n.opts.Host, keyConfig(c.Node))
	if err != nil {
		return err
	}
	store := c.Node.StoreSizes(n.opts.Memory)
	n.log.Info("opening the state store", "cache_size", store.CacheSize, "memtable_size", store.MemtableSize)
	n.cluster, err = cluster.Open(n.opts.Host, cluster.Options{
		Dir: c.Node.DataDir, Node: c.Node.Name, Init: n.opts.Init, Version: n.opts.Version,
		Listen: c.Node.Cluster.Listen, Advertise: c.Node.Cluster.Advertise, Site: c.Node.Cluster.Site,
		Learner: c.Node.Cluster.Learner, ElectionTimeout: c.Node.Cluster.ElectionTimeout,
		NotReady: n.NotReady, IsDiskFull: n.isDiskFull, Warnings: n.advertisedWarnings, SourceIPs: n.scheduler.sourceIPs,
		IPPool: n.ipPoolStatus, SharedSettings: n.advertisedSettings, JoinSettings: n.joinSettings,
		Sandbox: n.sandbox.Load, RPCHandlers: n.rpcHandlers(),
		Settings: clusterSettings(c), ProviderDomains: c.Node.ProviderDomains, Delimiters: c.Node.Delimiters(), Keyring: keyring,
		ApplyTimeout: c.Node.Raft.ApplyTimeout, StandaloneElectionTimeout: c.Node.Raft.Heartbeat,
		SnapshotBytes: int64(c.Node.Raft.SnapshotBytes), LogBytes: int64(c.Node.Raft.RetainBytes), MirrorLogAge: c.Node.Raft.Retention,
		CacheBytes: int64(store.CacheSize), MemTableBytes: uint64(store.MemtableSize), SimulatedTime: n.opts.SimulatedTime, Wall: n.opts.Wall, OpenFiles: files,
		ObjectStore: n.objects.Store, CheckObjectStore: n.objects.Check, ObjectCacheBytes: n.objects.CacheBytes,
		Log: n.log, Registry: n.reg, OnEffects: n.dispatchEffects, OnLeadership: n.leadership.set, Screen: n.screenRecovered, SignNotice: n.signNotice,
		RollbackWindow: n.rollbackWindow,
		PauseReason:    n.pauseReason,
		DeliveryFaults: n.scheduler.sickNodes,
		OnFatal:        func(err error) { n.fatalErr <- err },
	})
	if err == nil {
		n.catchUp = clusteradmin.NewCatchUpMonitor(n.cluster.CatchUpProgress, n.log, n.reg)
	}
	return err
}

// rollbackWindow implements cluster.Options.RollbackWindow.
func (n *Node) rollbackWindow() (time.Duration, bool) {
	c := n.appliedConfig.Load()
	if c == nil { // the node is starting
		return 0, false
	}
	return c.Node.FinalizeAfter()
}

func clusterSettings(c *config.Config) machine.Settings {
	limits := c.Quota.Limits()
	limits.SessionLifetime = c.Login.SessionTTL
	limits.OutageDelay = c.Spool.OutageNotice
	limits.SetDeletedLimit(int64(c.Mailbox.MaxDeletedBytes))
	return machine.Settings{Spool: c.Spool.Settings(), Limits: limits}
}

func (n *Node) listen() error {
	if n.testCopy { // a login event that it acknowledged or took from a directory would not reach the live server
		return errors.Join(n.smtpd.Listen(), n.mailbox.Listen(), n.api.Listen())
	}
	n.acme.Listen()
	return errors.Join(n.smtpd.Listen(), n.mailbox.Listen(), n.loginEvents.Listen(), n.api.Listen())
}

// closeListeners releases the ports of a node that never ran.
func (n *Node) closeListeners() error {
	n.acme.Close()
	return errors.Join(n.smtpd.Close(), n.mailbox.Close(), n.loginEvents.Close(), n.api.Close())
}

// Run serves until ctx is canceled or a fatal error occurs, which it returns. It closes the data directory before
// it returns.
func (n *Node) Run(ctx context.Context) error {
	return n.run(ctx,
		tier{{"leadership transfer", n.resignOnStop}},
		tier{{"smtpd", n.whenReady(n.smtpd.Run)}, {"login events", n.whenReady(n.loginEvents.Run)}, {"pickup", n.whenReady(n.pickup.Run)}, {"pop3", n.whenReady(n.servePOP3)}, {"imap", n.whenReady(n.serveIMAP)}},
		tier{
			{"startup", n.start},
			{"catch-up monitor", n.catchUp.Run},
			{"delivery", n.whenActive(n.delivery.Run)},
			{"ACME challenges", n.acme.Serve},
			{"ACME orders", n.whenReady(n.acme.Run)},
			{"TLS policies", n.tlsPolicies.Run},
			{"DMARC reports", n.whenActive(n.dmarcReports.Run)},
			{"session dispatch", n.whenActive(n.dispatcher.Run)},
			{"housekeeping", n.whenActive(n.housekeeper.Run)},
			{"filter", n.whenActive(n.filter.Run)},
			{"outbound checks", n.whenActive(n.outbound.Run)},
			{"source IP monitor", n.whenActive(n.ipMonitor.Run)},
			{"customer DNSBL monitor", n.whenActive(n.customerMonitor.Run)},
			{"SPF monitor", n.whenActive(n.spfMonitor.Run)},
			{"DNS monitor", n.whenActive(n.dnsWatcher.Run)},
			{"LDAP sync", n.whenActive(n.ldapSync.Run)},
			{"port 25 access", n.whenActive(n.port25.Run)},
			{"webhooks", n.whenActive(n.webhooks.Run)},
			{"rejection history", n.whenActive(n.refusalRecorder.Run)},
			{"abuse collector", n.whenActive(n.abuseCollector.Run)},
			{"reputation", n.whenActive(n.reputation.Run)},
			{"operator rules", n.whenActive(n.ruleEnforcer.Run)},
			{"rescan", n.whenActive(n.rescanner.Run)},
			{"bounce", n.whenActive(n.bounce.Run)},
			{"mailbox indexer", n.whenActive(n.mailbox.Run)},
			{"mirrors", func(ctx context.Context) error { return n.mirror.Load().Run(ctx, n.activeCh) }},
			{"problem notices", n.whenActive(n.problemNotifier.Run)},
			{"outage notices", n.whenActive(n.outageNotifier.Run)},
			{"quota warnings", n.whenActive(n.quotaNotifier.Run)},
			{"digests", n.whenActive(n.digester.Run)},
			{"backups", func(ctx context.Context) error { return n.backups.Run(ctx, n.activeCh) }},
			{"ownership", n.whenActive(n.owner.Run)},
			{"object store", n.whenActive(n.objects.Run)},
			{"account moves", n.whenActive(n.mover.Run)},
			{"mail of moved accounts", n.whenActive(n.moveForwarder.Run)},
			{"disk space", n.whenReady(n.diskSpace.Run)},
			{"queue metrics", n.whenReady(n.queueMetrics.Run)},
			{"quota metrics", n.whenReady(n.exportRefusing)},
			{"config", n.whenReady(n.watchConfig)},
			{"encryption key", n.keySource.Run},
		},
		tier{{"api", n.api.Run}},
	)
}

// run runs the given components as Run describes.
func (n *Node) run(ctx context.Context, tiers ...tier) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go n.cancelOnFatal(ctx, cancel)
	n.diskSpace.Check()
	if n.testCopy {
		tiers = testCopyTiers(tiers)
	}
	err := runTiers(ctx, n.log, n.opts.Config.Node.StopTimeout, tiers...)
	if n.ready.Swap(false) {
		n.log.Info("stopped", "node", n.opts.Config.Node.Name)
	} else {
		err = errors.Join(err, n.smtpd.Close(), n.mailbox.Close(), n.loginEvents.Close())
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) && (err == nil || errors.Is(err, context.Canceled)) {
		err = cause // even if it interrupted startup, a fatal error must not appear to be a requested stop
	}
	return errors.Join(err, n.cluster.Close())
}

// objectReadGrace is how long a slow object store may delay a shutdown.
const objectReadGrace = time.Second

// resignOnStop is the first step of shutdown. It marks the node as stopping, to divert new traffic, and transfers
// leadership while existing connections are still being served.
func (n *Node) resignOnStop(ctx context.Context) error {
	<-ctx.Done()
	n.stopping.Store(true)
	time.AfterFunc(objectReadGrace, n.cluster.ObjectCache().Close)
	n.cluster.Resign(context.WithoutCancel(ctx))
	return nil
}

// cancelOnFatal cancels ctx when the cluster reports a fatal storage error.
func (n *Node) cancelOnFatal(ctx context.Context, cancel context.CancelCauseFunc) {
	select {
	case err := <-n.fatalErr:
		cancel(fmt.Errorf("the node had to stop: %w", err))
	case <-ctx.Done():
	}
}

// dispatchEffects passes the effects of applied commands to the components. It must not block, because applying the
// Raft log waits for it.
func (n *Node) dispatchEffects(effects []spool.Effect) {
	if !n.isActive() {
		return // the components scan the state when they start
	}
	pendingDSN := false
	for _, e := range effects {
		switch e.Kind {
		case spool.EffectDue:
			n.delivery.Wake(e.Queue, e.Cause)
		case spool.EffectAbortStalled:
			n.delivery.AbortStalled(e.Queue)
		case spool.EffectRecall:
			n.delivery.Recall(e.Queue)
		case spool.EffectStop:
			n.delivery.Stop(e.Queue)
		case spool.EffectResumed:
			n.housekeeper.NotifyResumed()
		case spool.EffectPendingDSN:
			pendingDSN = true
		case spool.EffectReputation:
			n.reputation.StatusChanged(relay.Client{Login: e.Login, Server: e.Text})
		case spool.EffectSenderAlarm:
			n.reputation.Wake()
		case spool.EffectPort25:
			n.port25.Wake()
		case spool.EffectEvents:
			n.webhooks.Notify(e.Login)
		case spool.EffectForward:
			n.wakeMove(e)
		case spool.EffectFolders:
			n.mailbox.NotifyChanged(e.Login)
		case spool.EffectMirror:
			n.mirror.Load().Wake()
		case spool.EffectTraining:
			n.rescanner.Trained(e.Login)
		case spool.EffectQuota:
			n.quotaNotifier.Wake(e.Login)
		case spool.EffectRules:
			n.ruleEnforcer.RulesChanged()
		case spool.EffectMailboxGrowth:
			n.mailbox.ScheduleIndex(e.Login)
		}
	}
	if pendingDSN {
		n.bounce.Wake()
	}
}

// ListenAddrs returns the bound addresses, keyed by configuration setting.
func (n *Node) ListenAddrs() map[string][]string {
	out := map[string][]string{}
	add := func(key string, addrs []net.Addr) {
		for _, a := range addrs {
			out[key] = append(out[key], a.String())
		}
	}
	add("smtpd.listen", n.smtpd.Addrs("smtpd"))
	add("relay.listen", n.smtpd.Addrs("relay"))
	add("relay.odmr.listen", n.smtpd.Addrs("relay.odmr"))
	add("mailbox.pop3.listen", n.mailbox.POP3().Addrs(false))
	add("mailbox.pop3.listen_tls", n.mailbox.POP3().Addrs(true))
	add("mailbox.imap.listen", n.mailbox.IMAP().Addrs(false))
	add("mailbox.imap.listen_tls", n.mailbox.IMAP().Addrs(true))
	add("login.radius.listen", n.loginEvents.Addrs())
	add("api.address", n.api.Addrs())
	maps.Copy(out, n.acme.Addrs())
	if a := n.cluster.Addr(); a != nil {
		add("node.cluster.listen", []net.Addr{a})
	}
	return out
}

// smtpAddrs returns this node's SMTP listen addresses, which are used to prevent delivery loops.
func (n *Node) smtpAddrs() []netip.AddrPort {
	var out []netip.AddrPort
	for _, a := range n.smtpd.Addrs() {
		if tcp, ok := a.(*net.TCPAddr); ok {
			out = append(out, tcp.AddrPort())
		}
	}
	return out
}

// Cluster returns the underlying cluster node, for tests and simulations.
func (n *Node) Cluster() *cluster.Node { return n.cluster }
