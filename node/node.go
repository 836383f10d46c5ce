// Package node builds one server from its components, and runs it until it is stopped. Wiring
// belongs here: each service package declares the small interfaces that it needs, and node
// implements them with the cluster and the other services.
//
// Sub-packages:
//
//	config        loads, validates and watches the configuration
//	housekeeping  the leader's periodic expiry, key rotation and migration tasks
//	screening     applies operator rules and makes mirror copies when mail enters a queue
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	"bsmtpd/account/port25/enforcer"
	"bsmtpd/account/postmaster"
	"bsmtpd/account/relay"
	"bsmtpd/api"
	"bsmtpd/cluster"
	"bsmtpd/cluster/fulldisk"
	"bsmtpd/cluster/keysource"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery"
	"bsmtpd/delivery/bounce"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/delivery/forward"
	"bsmtpd/delivery/ippool/monitor"
	"bsmtpd/delivery/notice"
	"bsmtpd/filter"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/outbound/reputation"
	"bsmtpd/filter/rulebook/enforce"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/node/config"
	"bsmtpd/portal"
	"bsmtpd/server/etrn"
	"bsmtpd/server/loginevents"
	"bsmtpd/server/mailbox"
	"bsmtpd/server/pickup"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
	"bsmtpd/spool/history/recorder"
	"bsmtpd/spool/queuemetrics"
)

// Options say what a node is made of.
type Options struct {
	Config  *config.Config
	Source  config.Options // where Config came from, to read it again; FS nil: it is not watched
	Host    host.Host
	Log     *slog.Logger
	Level   *slog.LevelVar // changed by a reload; nil: not
	Version string
	Init    bool             // an empty data directory is meant
	Still   bool             // for simulated time: avoids periodic work while idle
	Wall    func() time.Time // see cluster.Options

	Unlogged func() error // why the last lines of the log were lost; nil: nobody asks

	// Confine is called when the ports are bound and the folders made; nil: the process is not the node's alone.
	Confine func() (host.SandboxStatus, error)
}

// Node is one server: everything between the network and the disk.
type Node struct {
	opts     Options
	log      *slog.Logger
	reg      *metric.Registry
	board    *smtptrace.Registry
	hostname string

	cluster   *cluster.Node
	space     *fulldisk.Monitor
	figures   *queuemetrics.Collector
	filter    *filter.Filter
	refusals  *recorder.Recorder
	life      atomic.Int64 // of the history
	outbound  *outbound.Checker
	signin    *auth.Authenticator
	exits     *monitor.Monitor
	srsMX     *forward.MXChecker
	servers   *monitor.CustomerMonitor
	records   *outbound.SPFMonitor
	dns       *dnswatch.Watcher
	pickup    *pickup.Collector
	turn      *etrn.Service
	mailbox   *mailbox.Service
	mirror    atomic.Pointer[mirror.Service] // other nodes call while it is built
	forward   *forward.Forwarder
	witness   *reputation.Collector // of what customers' servers do
	warden    *reputation.Enforcer
	enforce   *enforce.Enforcer
	accuser   *notice.AbuseNotifier
	access    *enforcer.Enforcer
	webhooks  *webhook.Sender
	smtpd     *smtpd.Server
	login     *loginevents.Server
	policies  *resolver.Resolver
	delivery  *delivery.Pusher
	house     *delivery.Housekeeper
	bounce    *bounce.Server
	alarm     *notice.ProblemNotifier
	digester  *notice.Digester
	warner    *notice.QuotaNotifier
	api       *api.Server
	portal    *portal.Server
	watcher   *config.Watcher
	rules     advertisedSettings
	leads     leads
	keySource *keysource.Watcher
	lines     *dispatch.Dispatcher // nil: this node is alone
	pusher    pusherRef            // delivery, for calls that come while it is built

	postmaster *postmaster.Mailbox
	shelf      atomic.Pointer[shelf]
	portalURL  atomic.Pointer[string]        // the portal's public URL
	applied    atomic.Pointer[config.Config] // the configuration as of the last reload
	needFactor atomic.Bool                   // the provider's people must have a second factor
	issuer     *oidc.Issuer                  // who knows them elsewhere

	confined atomic.Pointer[host.SandboxStatus] // nil: nothing is known

	ready    atomic.Bool
	begin    chan struct{} // closed when ready is set
	stopping atomic.Bool
	failed   chan error // 1 deep: the disk cannot be trusted
}

// New opens the data directory, builds every part and binds every port. It
// serves nobody before Run.
func New(o Options) (*Node, error) {
	o.Host = o.Config.Delivery.WithResolver(inData(o.Host, o.Config.Node))
	n := &Node{opts: o, log: o.Log, reg: metric.New(), board: smtptrace.New(o.Config.Node.Name), hostname: o.Config.Node.Hostname, failed: make(chan error, 1), begin: make(chan struct{})}
	if n.hostname == "" && o.Host.Name != nil {
		n.hostname = o.Host.Name()
	}
	n.reg.Register(collectors.NewGoCollector())
	n.reg.Register(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{Namespace: metric.Namespace}))
	if err := n.openCluster(); err != nil {
		return nil, err
	}
	if err := n.build(); err != nil {
		return nil, errors.Join(err, n.cluster.Close())
	}
	err := n.listen()
	if err == nil {
		err = n.confine()
	}
	if err != nil {
		return nil, errors.Join(err, n.close(), n.cluster.Close())
	}
	return n, nil
}

func (n *Node) openCluster() error {
	c := n.opts.Config
	n.rules.set(c)
	_, files, _, err := config.FitFileLimit(*c, n.opts.openFiles())
	if err != nil {
		return err
	}
	given, err := keysource.LoadDurable(n.opts.Host, keyConfig(c.Node))
	if err != nil {
		return err
	}
	n.cluster, err = cluster.Open(n.opts.Host, cluster.Options{
		Dir: c.Node.DataDir, Node: c.Node.Name, Init: n.opts.Init, Version: n.opts.Version,
		Listen: c.Node.Cluster.Listen, Advertise: c.Node.Cluster.Advertise, Site: c.Node.Cluster.Site, Learner: c.Node.Cluster.Learner, ElectionTimeout: c.Node.Cluster.ElectionTimeout, NotReady: n.NotReady, Warnings: n.toldWarnings, SourceIPs: n.pusher.pushesFrom, IPPool: n.leavesFrom, SharedSettings: n.rules.get, Sandbox: n.confined.Load, RPCHandlers: n.calls(),
		Settings: settings(c), ProviderDomains: c.Node.ProviderDomains, Keyring: given,
		ApplyTimeout: c.Node.Raft.ApplyTimeout, Heartbeat: c.Node.Raft.Heartbeat, SnapshotBytes: int64(c.Node.Raft.SnapshotBytes), LogBytes: int64(c.Node.Raft.RetainBytes), MaxLogAge: c.Node.Raft.Retention,
		CacheBytes: int64(c.Node.Store.CacheSize), MemTableBytes: uint64(c.Node.Store.MemtableSize), SimulatedTime: n.opts.Still, Wall: n.opts.Wall, OpenFiles: files,
		Log: n.log, Registry: n.reg, OnEffects: n.effects, OnLeadership: n.leads.set, Screen: n.screenRecovered,
		OnFatal: func(err error) { n.failed <- err },
	})
	return err
}

func settings(c *config.Config) machine.Settings {
	limits := c.Quota.Limits()
	limits.SessionLifetime = c.Login.SessionTTL
	return machine.Settings{Spool: c.Spool.Settings(), Limits: limits}
}

func (n *Node) listen() error {
	return errors.Join(n.smtpd.Listen(), n.mailbox.Listen(), n.login.Listen(), n.api.Listen())
}

// close gives up the ports of a node that never ran.
func (n *Node) close() error {
	return errors.Join(n.smtpd.Close(), n.mailbox.Close(), n.login.Close(), n.api.Close())
}

// Run serves until ctx ends or the node must stop; an error says why it must.
// It closes the data directory before it returns.
func (n *Node) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go n.obey(ctx, cancel)
	n.space.Check()
	err := runTiers(ctx, n.log, n.opts.Config.Node.StopTimeout,
		tier{{"lead", n.retire}},
		tier{{"smtpd", n.when(n.smtpd.Run)}, {"login", n.when(n.login.Run)}, {"pickup", n.when(n.pickup.Run)}, {"pop3", n.when(n.servePOP3)}, {"imap", n.when(n.serveIMAP)}},
		tier{
			{"start", n.start},
			{"delivery", n.when(n.delivery.Run)},
			{"policies", n.policies.Run},
			{"lines", n.when(n.lines.Run)},
			{"house", n.when(n.house.Run)},
			{"filter", n.when(n.filter.Run)},
			{"outbound", n.when(n.outbound.Run)},
			{"exits", n.when(n.exits.Run)},
			{"customers on lists", n.when(n.servers.Run)},
			{"customers' records", n.when(n.records.Run)},
			{"customers' DNS", n.when(n.dns.Run)},
			{"access", n.when(n.access.Run)},
			{"webhooks", n.when(n.webhooks.Run)},
			{"refusals", n.when(n.refusals.Run)},
			{"watch", n.when(n.witness.Run)},
			{"warden", n.when(n.warden.Run)},
			{"rules", n.when(n.enforce.Run)},
			{"bounce", n.when(n.bounce.Run)},
			{"folders", n.when(n.mailbox.Run)},
			{"mirrors", func(ctx context.Context) error { return n.mirror.Load().Run(ctx, n.begin) }},
			{"alarm", n.when(n.alarm.Run)},
			{"quotas", n.when(n.warner.Run)},
			{"digests", n.when(n.digester.Run)},
			{"space", n.when(n.space.Run)},
			{"figures", n.when(n.figures.Run)},
			{"config", n.when(n.watch)},
			{"key", n.keySource.Run},
		},
		tier{{"api", n.api.Run}},
	)
	if n.ready.Swap(false) {
		n.log.Info("stopped", "node", n.opts.Config.Node.Name)
	} else {
		err = errors.Join(err, n.smtpd.Close(), n.mailbox.Close(), n.login.Close())
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) && (err == nil || errors.Is(err, context.Canceled)) {
		err = cause // also of a start that it has ended: the caller must not take that for a stop that was asked for
	}
	return errors.Join(err, n.cluster.Close())
}

// start waits until this node has what the cluster has. Meanwhile the API answers: a node
// without a majority is what an operator wants to look at.
func (n *Node) start(ctx context.Context) error {
	if err := n.cluster.WaitReady(ctx); err != nil {
		return err
	}
	if err := n.leapUIDs(ctx); err != nil {
		return err
	}
	n.mirror.Load().ReconcileAtStartup(ctx)
	n.ready.Store(true)
	n.mirror.Load().Wake() // what has changed since was told to nobody
	close(n.begin)
	n.log.Info("ready", "node", n.opts.Config.Node.Name, "version", n.opts.Version, "listens", n.Listens())
	return nil
}

// when is a part that begins when the node is ready.
func (n *Node) when(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-n.begin:
			return run(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}

// retire is what a stop begins with: no new traffic is to come, and another node leads
// while this one still serves those who are connected to it.
func (n *Node) retire(ctx context.Context) error {
	<-ctx.Done()
	n.stopping.Store(true)
	n.cluster.Resign(context.WithoutCancel(ctx))
	return nil
}

// obey ends ctx when the disk has failed.
func (n *Node) obey(ctx context.Context, cancel context.CancelCauseFunc) {
	select {
	case err := <-n.failed:
		cancel(fmt.Errorf("the node had to stop: %w", err))
	case <-ctx.Done():
	}
}

// effects passes on what the rows ask for. It is called while the log waits, so
// nothing here may block.
func (n *Node) effects(effects []spool.Effect) {
	if !n.ready.Load() {
		return // the parts look at the rows when they begin
	}
	owed := false
	for _, e := range effects {
		switch e.Kind {
		case spool.EffectDue:
			n.delivery.Wake(e.Queue, e.Cause)
		case spool.EffectStop:
			n.delivery.Stop(e.Queue)
		case spool.EffectResumed:
			n.house.NotifyResumed()
		case spool.EffectPendingDSN:
			owed = true
		case spool.EffectReputation:
			n.warden.StatusChanged(relay.Client{Login: e.Login, Server: e.Text})
		case spool.EffectPort25:
			n.access.Wake()
		case spool.EffectEvents:
			n.webhooks.Notify(e.Login)
		case spool.EffectFolders:
			n.mailbox.NotifyChanged(e.Login)
		case spool.EffectMirror:
			n.mirror.Load().Wake()
		case spool.EffectRules:
			n.enforce.RulesChanged()
		case spool.EffectMailboxGrowth:
			n.mailbox.ScheduleIndex(e.Login)
		}
	}
	if owed {
		n.bounce.Wake()
	}
}

// Listens says what is bound where, by setting.
func (n *Node) Listens() map[string][]string {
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
	add("login.radius.listen", n.login.Addrs())
	add("api.address", n.api.Addrs())
	if a := n.cluster.Addr(); a != nil {
		add("node.cluster.listen", []net.Addr{a})
	}
	return out
}

// listens are the SMTP addresses of this node, so that a push cannot come back.
func (n *Node) listens() []netip.AddrPort {
	var out []netip.AddrPort
	for _, a := range n.smtpd.Addrs() {
		if ap, err := netip.ParseAddrPort(a.String()); err == nil {
			out = append(out, ap)
		}
	}
	return out
}

// Cluster is the replicated machine, for tests and simulations.
func (n *Node) Cluster() *cluster.Node { return n.cluster }
