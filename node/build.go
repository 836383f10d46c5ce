package node

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"bsmtpd/account/auth"
	"bsmtpd/account/auth/oidc"
	"bsmtpd/account/postmaster"
	"bsmtpd/account/relay"
	"bsmtpd/api"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/consensus/barrier"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/disk/keysource"
	"bsmtpd/delivery"
	"bsmtpd/delivery/bounce"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/delivery/forward"
	"bsmtpd/delivery/notice"
	"bsmtpd/delivery/session"
	"bsmtpd/filter"
	"bsmtpd/filter/ldapsync"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/outbound/reputation"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/rulebook/enforce"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/dmarcreport"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/node/clusteradmin"
	"bsmtpd/node/config"
	"bsmtpd/node/housekeeping"
	"bsmtpd/server/loginevents"
	"bsmtpd/server/pickup"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool/history/recorder"
	"bsmtpd/spool/queuemetrics"
)

// buildState holds the dependencies that several build steps share.
type buildState struct {
	cfg         *config.Config
	mailLog     *metric.MailLog
	readBarrier func(context.Context) error // waits until the local state is up to date; nil on a standalone node
	self        smtpclient.Identity
	screened    screenedCluster
	confirmer   *domaincheck.Confirmer // nil on a standalone node

	failedLogins *auth.FailureRecorder
}

// build creates the node's components and gives each only the dependencies that it needs.
func (n *Node) build() error {
	b := &buildState{cfg: n.opts.fitToFileLimit(n.opts.Config), mailLog: metric.NewMailLog(n.log), self: smtpclient.Identity{Hostname: n.hostname, ListenAddrs: n.smtpAddrs, ClientCert: n.clientCerts.Get}}
	if b.cfg.Node.Cluster.Listen != "" {
		b.readBarrier = barrier.New(n.cluster.Barrier).Wait
	}
	n.operator.Store(b.cfg.SMTPD.Postmaster)
	b.confirmer = domaincheck.NewConfirmer(n.cluster.Client(), n.cluster.PeerNames)
	if err := n.acme.Open(); err != nil {
		return err
	}
	if err := n.loadClientCerts(b.cfg); err != nil {
		return err
	}
	if err := n.buildServices(b); err != nil {
		return err
	}
	if err := n.buildListeners(b); err != nil {
		return err
	}
	n.buildDelivery(b)
	n.buildHousekeeper(b)
	n.buildBackups(b.cfg)
	n.buildMover(b)
	n.buildMoveForwarder()
	n.buildRescanner(b.readBarrier != nil)
	n.buildAPI(b)
	n.leadership.subscribe(
		n.delivery.SetLeader,
		n.housekeeper.SetActive,
		n.bounce.SetLeader,
		n.rescanner.SetLeader,
		func(bool) { n.quotaNotifier.Wake("") },
		n.port25.SetLeader,
		n.webhooks.SetLeader,
		n.spfMonitor.SetLeader,
		n.dnsWatcher.SetLeader,
		n.ldapSync.SetLeader,
		n.mover.SetLeader,
		n.moveForwarder.SetLeader,
		n.reputation.SetLeader,
		n.ruleEnforcer.SetLeader,
		n.objects.SetLeader,
	)
	n.reg.GaugeFunc("tls_certificate_problems", "TLS certificates on this node that expire soon, have expired or failed to reload. See bsmtpd status for details.",
		func() float64 {
			return float64(len(n.smtpd.CertWarnings()) + len(n.mailboxCertWarnings()) + len(n.api.CertificateWarnings()) + len(n.clientCerts.Warnings()))
		})
	n.reg.GaugeFunc("encryption_key_mismatch", "1 if the active encryption key is not the first key from the key file or command, or is missing. See bsmtpd status for details.",
		func() float64 { return float64(len(n.keySource.Warnings())) })
	if n.opts.Source.FS != nil {
		n.configWatcher = config.NewWatcher(n.opts.Source, n.opts.Config, n.log)
	}
	return nil
}

// buildServices creates the services that the listeners and delivery depend on, such as the filter, authentication
// and outbound checks.
func (n *Node) buildServices(b *buildState) error {
	c, h, cl := b.cfg, n.opts.Host, n.cluster
	n.keySource = keysource.NewWatcher(keyConfig(c.Node), keysource.Deps{Host: h, Reload: n.opts.reloadKeyConfig,
		ActiveKey: func() string { return cl.Encryption().Key }, Apply: cl.ApplyKeys,
		OnLoad: func(keys atrest.Keyring) { n.backups.SetKeys(keys) }, Log: n.log})
	n.diskSpace = fulldisk.NewMonitor(h.FS, c.Node.DataDir, fulldisk.Thresholds(c.Node.LowSpace), n.log, n.reg, fulldisk.Hooks{
		CheckDir:   cl.CheckDataDir,
		OnChange:   func(l fulldisk.Level) { n.delivery.Pause(l == fulldisk.Critical) },
		Reclaim:    func() { cl.RequestTruncation(); cl.ReclaimSpace() },
		WriteError: cl.ResourceShortage,
	})
	n.queueMetrics = queuemetrics.New(cl.Spool, cl.Now, n.log, n.reg)
	var err error
	n.refusalRecorder = recorder.New(cl, n.log)
	n.historyRetention.Store(int64(c.History.Retention))
	n.historySubjects.Store(c.History.Subjects)
	n.ldapSync = ldapsync.New(ldapsync.Deps{Host: h, Sources: sources.Reader{R: cl.Learned().R}, Directory: cl.Directory(), Limits: stateAdapter{cl}.limits, Proposer: cl,
		RouteGuards: n.routeGuard, SourceIPs: n.scheduler.bindIPs, Now: cl.Now, Clustered: cl.Client() != nil, Log: n.log, Metrics: n.reg})
	n.filter, err = filter.New(c.Filter, filter.Deps{
		Host: h, Hostname: n.hostname, Node: c.Node.Name, Directory: cl.Directory(), Limits: stateAdapter{cl}.limits, Policy: cl.Policy(), Lists: cl.Lists(),
		Votes: cl.Votes(), Users: cl.Users(),
		Learned: cl.Learned(), History: cl.History(), Spool: cl.Spool(), Folders: cl.Folders(), ListSync: n.ldapSync, Proposer: cl, ReadBarrier: b.readBarrier, Version: cl.DirectoryVersion, Now: cl.Now, Self: &b.self, Sources: n.scheduler.sources, RouteGuards: n.routeGuard, Lines: topology.Lines{Node: stateAdapter{cl}}, Log: n.log, Metrics: n.reg,
		IsRelayClient:  stateAdapter{cl}.isRelayClient,
		ReportDMARC:    func(h msgauth.Handling) { n.dmarcReports.Record(h) },
		HasCalloutTurn: func() bool { return cl.Membership().HasTurn(c.Node.Name, cl.Now(), probe.RepeatInterval) },
	})
	if err != nil {
		return err
	}
	b.failedLogins = &auth.FailureRecorder{Directory: cl.Directory(), Relay: cl.Relay(), Sessions: stateAdapter{cl}.onlineSessions,
		IsKnownAddress: func(login mail.Login, a netip.Addr) bool { return n.auth.IsKnownAddress(login, a) },
		Record: func(client relay.Client, r mail.Reply, cause relay.RejectionCause) {
			n.abuseCollector.ReportRejection(client, r, cause, "", "")
		}}
	n.auth = auth.New(c.Auth, auth.Deps{Host: h, Hostname: n.hostname, Secrets: cl.Credentials(), Directory: cl.Directory(), Proposer: cl, CatchUp: b.readBarrier, OnWrongPassword: b.failedLogins.RecordWrongPassword, Log: n.log, Metrics: n.reg})
	n.abuseCollector = reputation.NewCollector(cl, n.log, n.reg)
	n.outbound = outbound.New(c.Relay.Config, outbound.Deps{Host: n.opts.Host, Hostname: n.hostname, Relay: cl.Relay(), Directory: cl.Directory(), Now: cl.Now,
		Spool:       cl.Spool(),
		ReportAbuse: n.abuseCollector.ReportAbuse, OutboundBlock: cl.Port25().OutboundBlock, Filter: n.filter, SourceIPs: n.outboundSourceIPs, Log: n.log, Metrics: n.reg,
		Protocol:     cl.CommonProtocol,
		MXHosts:      func() []string { return n.api.Topology().MXHosts() },
		OwnAddresses: n.cachedOwnAddresses,
		Confirmer:    b.confirmer,
		ActivateDKIM: func(ctx context.Context, change relay.ChangeDKIM) error { return command.Do(ctx, cl, change) }})
	n.buildMonitors(c)
	n.ruleEnforcer = enforce.New(enforce.Deps{Cluster: cl, ReadBarrier: b.readBarrier, Log: n.log, Metrics: n.reg})
	b.screened = n.buildMirror(c)
	n.buildPort25(c, &b.self)
	return n.buildWebhooks(b)
}

// buildListeners creates the components that accept mail, mailbox sessions and login events.
func (n *Node) buildListeners(b *buildState) (err error) {
	c, h, cl := b.cfg, n.opts.Host, n.cluster
	n.postmaster = &postmaster.Mailbox{Node: c.Node.Name, Address: n.operatorAddress,
		Directory: cl.Directory(), Spool: cl.Spool(), Proposer: cl, Secrets: cl.Credentials()}
	n.forward = forward.New(c.Relay.Forwarding, forward.Deps{Hostname: n.hostname, Relay: cl.Relay(), Directory: cl.Directory(), Now: cl.Now, SealerFor: n.outbound.Sealer,
		Postmaster: n.operatorAddress, PostmasterAccount: n.postmasterAccount,
		Quota: stateAdapter{cl}.accountQuota})
	n.forward.SetNames(providerNames(c))
	n.pickup = pickup.New(c.Relay.Pickup, pickup.Deps{Host: h, Hostname: n.hostname, Node: c.Node.Name, Queue: b.screened, Relay: cl.Relay(), Resolver: n.forward, Outbound: n.outbound,
		IsForgedHeader: n.filter.IsForgedHeader, Barrier: b.readBarrier, Admit: n.admit, Log: n.log, Metrics: n.reg, ComposeBounce: n.composeBounce,
		CheckRules: n.ruleEnforcer.CheckRecipient, KeepSubjects: n.historySubjects.Load})
	n.etrn = n.newETRNService()
	n.mailbox = n.newMailboxService(c, b.readBarrier)
	tmp := h.FS.PathJoin(c.Node.DataDir, "tmp")
	n.smtpd, err = smtpd.New(c.SMTPD, smtpd.Deps{
		Host: n.hostWithTempFS(tmp), Hostname: n.hostname, TempDir: tmp, Queue: b.screened, Directory: cl.Directory(), DirectoryVersion: cl.DirectoryVersion, Quota: stateAdapter{cl}, UsageBreakdown: cl.Spool().UsageBreakdown,
		Limits: stateAdapter{cl}.limits, OnRejected: n.refusalRecorder.RecordRefusal, Admit: n.admit, Barrier: b.readBarrier, Log: n.log, MailLog: b.mailLog, Metrics: n.reg,
		Filter:        filterAdapter{n.filter},
		Outbound:      n.outbound,
		Smarthost:     n.hasSmarthost,
		IsRelayClient: stateAdapter{cl}.isRelayClient,
		IsOccupied:    topology.Lines{Node: stateAdapter{cl}}.IsOccupied,
		KeepSubjects:  n.historySubjects.Load,
		Auth:          smtpAuth{n.auth, b.failedLogins.RecordRejection},
		Grants:        n.auth,
		OnDemand:      n.etrn,
		ODMRAuth:      odmrAuth{n.auth.ForATRN()},
		OnRelayDenied: n.abuseCollector.ReportRejection,
		Forwarder:     n.forward,
		RelayTester:   n.port25,
		Verifier:      serverRegistrar{n},
		CaseReplies:   n.port25,
		FeedbackLoop:  n.outbound.NewFeedbackLoop(cl),
		MovedHasRoom:  n.moves().HasRoom,
		CheckRules:    n.ruleEnforcer.CheckRecipient,
		Traces:        n.traces,
		DefaultCerts:  n.acme.Certs(),
		Postmaster:    n.postmaster.EnsureAccount,
	})
	if err != nil {
		return err
	}
	if err := errors.Join(n.smtpd.AddRelay(c.Relay.RelayConfig), n.smtpd.AddODMR(c.Relay.ODMR, c.Relay.RelayConfig)); err != nil {
		return err
	}
	n.loginEvents = loginevents.New(c.Login, h, c.Node.DataDir, cl, n.log, n.reg)
	return nil
}

// buildDelivery creates the components that deliver mail and generate bounces and notices.
func (n *Node) buildDelivery(b *buildState) {
	c, h, cl := b.cfg, n.opts.Host, n.cluster
	electionTimeout := dispatch.ElectionTimeout(c.Node.Cluster.ElectionTimeout)
	var remote delivery.Remote
	if client := cl.Client(); client != nil {
		n.dispatcher = dispatch.New(dispatch.Deps{Client: client, Peers: cl.PeerNames, SinceContact: cl.SinceContact, ElectionTimeout: electionTimeout, Log: n.log})
		n.leadership.subscribe(n.dispatcher.SetLeader)
		remote = n.dispatcher
	}
	n.bounce = bounce.New(c.Bounce, bounce.Deps{
		Clustered: remote != nil, Hostname: n.hostname, Host: h, Spool: cl.Spool(), RemoteBodies: cl.ObjectCache(), Queue: cl, Sign: n.signNotice, Resolver: n.forward, Metrics: n.reg, Log: n.log, MailLog: b.mailLog,
		Advice: func(host string, reply mail.Reply) string { return n.delivery.Advice(host, reply) }, Usage: cl.Spool().UsageBreakdown,
		LoginRetired: cl.Directory().LoginRetired, FormerMailbox: cl.Directory().FormerMailbox, Admit: cl.CheckIntake,
		ReportHolder: cl.Relay().ReportHolder, LoginAddress: cl.Directory().LoginAddress, FollowsMX: n.outbound.FollowsMX,
		IsSenderForged: n.filter.IsSenderForged, Protocol: cl.CommonProtocol, PartnerCanRead: n.noticeRouter().PartnerCanRead,
	})
	n.problemNotifier = &notice.ProblemNotifier{Base: n.noticeBase(), Spool: cl.Spool(), Commit: cl.NotifyProblems, Recipients: n.noticeRouter().ForProblem}
	n.buildOutageNotifier()
	n.quotaNotifier = notice.NewQuotaNotifier(notice.QuotaDeps{Base: n.noticeBase(), Quota: cl.Quota(), Spool: cl.Spool(), Level: stateAdapter{cl}.warningLevel,
		Folders: cl.Folders(), Defers: stateAdapter{cl}.defersWhenFull,
		IsFrozen: cl.Directory().IsFrozen, UserAddress: stateAdapter{cl}.userAddress, Owners: n.noticeRouter().ForQuota, Commit: stateAdapter{cl}.commitQuotaWarning})
	n.digester = notice.NewDigester(notice.DigesterDeps{Base: n.noticeBase(), Spool: cl.Spool(), RemoteBodies: cl.ObjectCache(), Enabled: n.digestEnabled, ReleaseRestriction: n.filter.ReleaseRestriction, Recipients: n.noticeRouter().ForDigest,
		IsPrivate: n.noticeRouter().IsPrivate, UserAddress: stateAdapter{cl}.userAddress, Commit: cl.Digest, Zone: time.Local, Metrics: n.reg})
	n.abuseNotifier = &notice.AbuseNotifier{Base: n.noticeBase(), Recipients: n.noticeRouter().Contacts, Commit: stateAdapter{cl}.commitAbuseNotice,
		CommitBurst: cl.SendBurstAlarm, CommitSpam: cl.AdvanceSpamRun}
	n.reputation = reputation.NewEnforcer(reputation.EnforcerDeps{Clustered: remote != nil, Relay: cl.Relay(), Spool: cl.Spool(), Act: cl.Act, CloseSessions: n.smtpd.Disconnect, SendNotice: n.abuseNotifier.Send,
		SendBurstAlarm: n.abuseNotifier.SendBurstAlarm, Spam: n.abuseNotifier, WouldHold: n.ruleEnforcer.WouldHold,
		Lifetime: func() time.Duration { return stateAdapter{cl}.spoolSettings().OutboundLifetime }, Now: cl.Now, Log: n.log, Metrics: n.reg})
	n.configureDigests(c)
	n.buildDMARCReporter(c)
	n.tlsPolicies = resolver.New(tlsPolicyConfig(c), resolver.Deps{Host: n.opts.Host, Dir: h.FS.PathJoin(c.Node.DataDir, "tls"), Roots: b.self.Roots, Send: n.reportQueue().sendTLSReport, Log: n.log, Metrics: n.reg})
	n.delivery = delivery.New(c.Delivery, delivery.Deps{
		Host: n.opts.Host, Self: delivery.Self{Node: c.Node.Name, Identity: b.self}, Spool: cl, Mailboxes: b.screened, Forwards: n.forward, State: cl.Spool(), RemoteBodies: cl.ObjectCache(),
		Directory: cl.Directory(), Settings: stateAdapter{cl}.spoolSettings, Now: cl.Now, Log: n.log, MailLog: b.mailLog, Metrics: n.reg,
		EnqueueStats:   func() delivery.EnqueueStats { return delivery.EnqueueStats(cl.IntakeStats()) },
		Remote:         remote,
		CheckLag:       cl.CheckLag,
		Cache:          session.NewCache(cl.DirectoryVersion),
		RecipientCache: n.filter,
		Signer:         n.filter.Signer,
		DKIMDomain:     n.outbound.DKIMDomain,
		IsSuspended:    n.ruleEnforcer.BlocksDelivery,
		SourceIPs:      n.ipMonitor.SourceIPs,
		RecordAbuse:    n.outbound.ReportAbuse,
		RecordFailure:  n.abuseCollector.ReportFailure,
		OnSourceBlock:  func(b session.SourceBlock) { n.ipMonitor.RecordBlock(b.Source, b.Receiver+" said: "+b.Reason) },
		TLSPolicies:    n.tlsPolicies,
		Confirmer:      b.confirmer,
		RouteGuards:    n.routeGuard,
		Lines:          topology.Lines{Node: stateAdapter{cl}},
		LeaderContact: func(since time.Time) session.LeaderContact {
			return electionTimeout.LeaderContact(cl.LongestLeaderless(since))
		},
		AppliedTime: cl.AppliedTime,
		Protocol:    cl.CommonProtocol,
		Traces:      n.traces,
	})
	n.scheduler.Store(n.delivery)
}

// buildHousekeeper registers the leader's periodic tasks.
func (n *Node) buildHousekeeper(b *buildState) {
	c, cl := b.cfg, n.cluster
	n.housekeeper = n.delivery.NewHousekeeper(cl, cl.Spool())
	n.housekeeper.AddTask("filter memory", (&filter.Pruner{State: cl.Learned(), Proposer: cl, Now: cl.Now}).Prune)
	n.housekeeper.AddTask("mirrors", n.mirror.Load().Expire)
	n.housekeeper.AddTask("removed domains", cl.ExpireDomains)
	n.housekeeper.AddTask("removed mailboxes", func(ctx context.Context) error { return cl.ExpireMailboxes(ctx, cl.Settings().Spool.TrashRetention) })
	n.housekeeper.AddTask("route setters", (&housekeeping.RouteMarker{Cluster: cl, Node: c.Node.Name}).Mark)
	keys := housekeeping.KeyRotator{Cluster: cl, Host: n.opts.Host}
	n.housekeeper.AddTask("filter key", keys.RotateFilterKey)
	n.housekeeper.AddTask("forward key", keys.RotateSRSKey)
	n.srsMX = &forward.MXChecker{Hostname: n.hostname, Domain: n.forward.SRSDomain, Relay: cl.Relay(),
		Directory: cl.Directory(), DNS: n.opts.Host.DNS}
	n.srsMX.SetHosts(c.API.MXHosts)
	n.housekeeper.AddTask("forward domain", n.srsMX.Check)
	n.housekeeper.AddTask("late mail", (&bounce.DelayWarner{State: cl.Spool(), Proposer: cl, Now: cl.Now, Config: n.bounce.Config}).RunOnce)
	n.housekeeper.AddTask("old mail", (&bounce.LifetimeEnforcer{State: cl.Spool(), Proposer: cl, Now: cl.Now, Config: n.bounce.Config, Log: n.log}).RunOnce)
	n.housekeeper.AddTask("history", func(ctx context.Context) error {
		return housekeeping.ExpireHistory(ctx, cl, time.Duration(n.historyRetention.Load()))
	})
	n.housekeeper.AddTask("events", n.webhooks.Expire)
	n.housekeeper.AddTask("usage", (&housekeeping.UsagePruner{State: cl.Relay(), Cluster: cl, Now: cl.Now}).Prune)
	n.housekeeper.AddTask("announcements", n.newAnnouncer().RunOnce)
	n.housekeeper.AddTask("sessions", func(ctx context.Context) error { return housekeeping.ExpireSessions(ctx, cl) })
	n.housekeeper.AddTask("filter lists", func(ctx context.Context) error { return housekeeping.ExpireLists(ctx, cl) })
}

func (n *Node) buildAPI(b *buildState) {
	c, cl := b.cfg, n.cluster
	n.oidc = oidc.New(n.opts.Host)
	n.applyPortalConfig(&c.Portal)
	n.setCatalog(c)
	n.appliedConfig.Store(c)
	n.api = api.New(c.API, api.Deps{
		Objects: objectsAdapter{n.objects, n.owner}, Node: b.screened, Mirror: n.mirror.Load(), Filter: n.filter, Relay: n.outbound,
		Hasher: n.auth, Forwarding: n.forward, Users: userStore{cl, n}, Auth: n.auth, Port25: n.port25, Votes: n.filter,
		Resolver: n.forward, Verifier: n.filter, RuleAgainst: n.ruleEnforcer.RuleAgainst, Rescanner: n.rescanner,
		LDAP: n.ldapSync, Events: n.webhooks, Moves: n.mover, ClusterID: cl.Identity().Cluster, KeepSubjects: n.historySubjects.Load,
		Rules: cl, DryRunRule: n.ruleEnforcer.DryRun, WouldHold: n.ruleEnforcer.WouldHold, AuditPasswordExport: n.auditPasswordExport,
		DMARCReports: dmarcreport.Cluster{Local: n.dmarcReports, Client: cl.Client(), Peers: cl.PeerNames},
		Mailbox:      n.mailbox, Submit: n.smtpd.Submit, SubmitSize: n.smtpd.MaxSubmitBytes, Tracer: n.newTracer(),
		DefaultCerts: n.apiCerts(c), WithAutoconfig: n.withAutoconfig, MailClientSettings: n.mailClientSettings,
		Orders: orderService{n}, Registrar: serverRegistrar{n}, OIDC: oidcAdapter{n.oidc}, Require2FA: n.require2FA.Load, PortalURL: func() string { return *n.portalURL.Load() },
		Host: n.opts.Host, Log: n.log, MailLog: b.mailLog, Metrics: n.reg, DataDir: c.Node.DataDir, Name: c.Node.Name,
		Version: n.opts.Version, Hostname: n.hostname, NotReady: n.NotReady, IsDiskFull: n.isDiskFull,
		Warnings: n.warnings, Affected: n.affected, Admit: n.admit, Disk: n.diskUsage,
		ProbeOrigin:  n.probeOrigin,
		DeliveryStop: n.deliveryStop,
		CheckSpace:   func() error { return n.diskSpace.Admit() },
		Proxies:      func() []netip.Prefix { return n.portal.Proxies() },
		ServiceAddrs: func() diagnose.ServiceAddrs { return n.publicAddrs(c) }, MaxMessageSize: n.smtpd.MaxMessageBytes,
		Sandbox:    func() *wire.Sandbox { return clusteradmin.SandboxToWire(n.sandbox.Load()) },
		Encryption: n.encryptionStatus, RotateKey: n.rotateKey, Adopt: n.adopt, Setup: n.describeSetup, Backups: n.backups,
		PushSourceIPs: n.delivery.Sources, BindIPs: n.delivery.BindIPs, SourceIPPool: n.ipMonitor.Addresses, InspectRemote: n.delivery.Inspect, ClientCert: n.clientCerts.Get,

		UnmatchedLogins: clusteradmin.Admin{Node: cl}.UnmatchedLogins,

		Flow: cl.Traffic, Leader: cl.Leader, Replica: replicaAdapter{cl}, Cluster: clusteradmin.Admin{Node: cl, Backups: n.backups}, FilterDefaults: n.filter.Defaults, DNSWatch: dnsMonitorAdapter{n.dnsWatcher, cl},
	})
	n.buildPortal(c)
}
