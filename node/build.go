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
	"bsmtpd/api/wire"
	"bsmtpd/cluster/barrier"
	"bsmtpd/cluster/fulldisk"
	"bsmtpd/cluster/keysource"
	"bsmtpd/delivery"
	"bsmtpd/delivery/bounce"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/delivery/forward"
	"bsmtpd/delivery/notice"
	"bsmtpd/delivery/session"
	"bsmtpd/filter"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/outbound/reputation"
	"bsmtpd/filter/rulebook/enforce"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/node/config"
	"bsmtpd/node/housekeeping"
	"bsmtpd/server/loginevents"
	"bsmtpd/server/pickup"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool/history/recorder"
	"bsmtpd/spool/queuemetrics"
)

// building is what several parts are made of.
type building struct {
	c       *config.Config
	mailLog *metric.MailLog
	fresh   func(context.Context) error // waits until the rows are up to date; nil: they always are
	self    smtpclient.Identity
	mirrors screenedCluster

	failedLogins *auth.FailureRecorder
}

// build makes the parts; each gets what it needs and no more.
func (n *Node) build() error {
	b := &building{c: n.opts.fitted(n.opts.Config), mailLog: metric.NewMailLog(n.log), self: smtpclient.Identity{Hostname: n.hostname, ListenAddrs: n.listens}}
	if b.c.Node.Cluster.Listen != "" {
		b.fresh = barrier.New(n.cluster.Barrier).Wait
	}
	if err := n.buildDesks(b); err != nil {
		return err
	}
	if err := n.buildDoors(b); err != nil {
		return err
	}
	n.buildDelivery(b)
	n.buildHouse(b)
	n.buildAPI(b)
	n.leads.join(
		n.delivery.SetLeader,
		n.house.SetActive,
		n.bounce.SetLeader,
		n.alarm.SetLeader,
		n.warner.SetLeader,
		n.servers.SetLeader,
		n.access.SetLeader,
		n.webhooks.SetLeader,
		n.records.SetLeader,
		n.dns.SetLeader,
		n.digester.SetLeader,
		n.warden.SetLeader,
		n.enforce.SetLeader,
	)
	n.reg.GaugeFunc("certificates_wrong", "TLS certificates on this node that expire soon, have expired or failed to reload. See bsmtpd status for details.",
		func() float64 {
			return float64(len(n.smtpd.CertWarnings()) + len(n.mailboxCertificate()) + len(n.api.CertificateWarnings()))
		})
	n.reg.GaugeFunc("encryption_key_wrong", "1 if the active encryption key is not the first key from the key file or command, or is missing. See bsmtpd status for details.",
		func() float64 { return float64(len(n.keySource.Warnings())) })
	if n.opts.Source.FS != nil {
		n.watcher = config.NewWatcher(n.opts.Source, n.opts.Config, n.log)
	}
	return nil
}

// buildDesks makes those that are asked about mail.
func (n *Node) buildDesks(b *building) error {
	c, h, cl := b.c, n.opts.Host, n.cluster
	n.keySource = keysource.NewWatcher(keyConfig(c.Node), keysource.Deps{Host: h, Reload: n.opts.reloadKeyConfig,
		ActiveKey: func() string { return cl.Encryption().Key }, Apply: cl.ApplyKeys, Log: n.log})
	n.space = fulldisk.NewMonitor(h.FS, c.Node.DataDir, fulldisk.Thresholds(c.Node.LowSpace), n.log, n.reg, fulldisk.Hooks{
		CheckDir:   cl.CheckDataDir,
		OnChange:   func(l fulldisk.Level) { n.delivery.Pause(l == fulldisk.Critical) },
		Reclaim:    func() { cl.RequestTruncation(); cl.ReclaimSpace() },
		WriteError: cl.ResourceShortage,
	})
	n.figures = queuemetrics.New(cl.Spool, cl.Now, n.log, n.reg)
	var err error
	n.refusals = recorder.New(cl, n.log)
	n.life.Store(int64(c.History.Retention))
	n.filter, err = filter.New(c.Filter, filter.Deps{
		Host: h, Hostname: n.hostname, Node: c.Node.Name, Directory: cl.Directory(), Limits: replicated{cl}.limits, Policy: cl.Policy(), Lists: cl.Lists(),
		Learned: cl.Learned(), Proposer: cl, ReadBarrier: b.fresh, Version: cl.DirectoryVersion, Now: cl.Now, Self: &b.self, Sources: n.pusher.sources, RouteGuards: n.routeFence, Log: n.log, Metrics: n.reg,
	})
	if err != nil {
		return err
	}
	b.failedLogins = &auth.FailureRecorder{Directory: cl.Directory(), Relay: cl.Relay(), Sessions: replicated{cl}.sessionsOf,
		IsKnownAddress: func(login mail.Login, a netip.Addr) bool { return n.signin.IsKnownAddress(login, a) },
		Record:         func(client relay.Client, r mail.Reply) { n.witness.ReportRejection(client, r, "", "") }}
	n.signin = auth.New(c.Auth, auth.Deps{Host: h, Hostname: n.hostname, Secrets: cl.Secrets(), Directory: cl.Directory(), Proposer: cl, CatchUp: b.fresh, OnWrongPassword: b.failedLogins.RecordWrongPassword, Log: n.log, Metrics: n.reg})
	n.witness = reputation.NewCollector(cl, n.log, n.reg)
	n.outbound = outbound.New(c.Relay.Config, outbound.Deps{Host: n.opts.Host, Hostname: n.hostname, Relay: cl.Relay(), Directory: cl.Directory(), Now: cl.Now,
		ReportAbuse: n.witness.ReportAbuse, OutboundBlock: cl.Port25().OutboundBlock, Filter: n.filter, SourceIPs: n.exitsOf, Log: n.log, Metrics: n.reg,
		ActivateDKIM: func(ctx context.Context, change relay.ChangeDKIM) error { return command.Do(ctx, cl, change) }})
	n.watchExits(c)
	n.enforce = enforce.New(enforce.Deps{Cluster: cl, ReadBarrier: b.fresh, Log: n.log, Metrics: n.reg})
	b.mirrors = n.openMirror(c)
	n.openAccess(c, &b.self)
	return n.openWebhooks(b)
}

// buildDoors makes those by which mail and customers come.
func (n *Node) buildDoors(b *building) (err error) {
	c, h, cl := b.c, n.opts.Host, n.cluster
	n.postmaster = &postmaster.Mailbox{Node: c.Node.Name, Address: func() mail.Address { return n.alarm.Operator() },
		Directory: cl.Directory(), Spool: cl.Spool(), Proposer: cl}
	n.pickup = pickup.New(c.Relay.Pickup, pickup.Deps{Host: h, Hostname: n.hostname, Node: c.Node.Name, Queue: b.mirrors, Relay: cl.Relay(), Directory: cl.Directory(), Outbound: n.outbound,
		Postmaster: func() mail.Address { return n.alarm.Operator() }, PostmasterAccount: n.postmaster.EnsureAccount, IsForgedHeader: n.filter.IsForgedHeader, Barrier: b.fresh, Admit: n.admit, Log: n.log, Metrics: n.reg, ComposeBounce: n.returned,
		CheckRules: n.enforce.CheckRecipient})
	n.turn = n.openTurn()
	n.mailbox = n.openMailbox(c, b.fresh)
	n.forward = forward.New(c.Relay.Forwarding, forward.Deps{Hostname: n.hostname, Relay: cl.Relay(), Directory: cl.Directory(), Now: cl.Now, Sealer: n.outbound.Sealer})
	n.forward.SetNames(providerNames(c))
	tmp := h.FS.PathJoin(c.Node.DataDir, "tmp")
	n.smtpd, err = smtpd.New(c.SMTPD, smtpd.Deps{
		Host: n.withScratch(tmp), Hostname: n.hostname, TempDir: tmp, Queue: b.mirrors, Directory: cl.Directory(), DirectoryVersion: cl.DirectoryVersion, Usage: cl.Quota(), UsageBreakdown: cl.Spool().UsageBreakdown,
		Limits: replicated{cl}.limits, OnRejected: n.refusals.RecordRefusal, Admit: n.admit, Barrier: b.fresh, Log: n.log, MailLog: b.mailLog, Metrics: n.reg,
		Filter:        sieve{n.filter},
		Outbound:      n.outbound,
		Smarthost:     n.smarthost,
		Auth:          desk{n.signin, b.failedLogins.RecordRejection},
		Grants:        n.signin,
		OnDemand:      n.turn,
		ODMRAuth:      turning{n.signin.ForATRN()},
		OnRelayDenied: n.witness.ReportRejection,
		Forwarder:     n.forward,
		RelayTester:   n.access,
		CheckRules:    n.enforce.CheckRecipient,
		Traces:        n.board,
		Postmaster:    n.postmaster.EnsureAccount,
	})
	if err != nil {
		return err
	}
	if err := errors.Join(n.smtpd.AddRelay(c.Relay.RelayConfig), n.smtpd.AddODMR(c.Relay.ODMR, c.Relay.RelayConfig)); err != nil {
		return err
	}
	n.login = loginevents.New(c.Login, h, c.Node.DataDir, cl, n.log, n.reg)
	return nil
}

// buildDelivery makes those that send mail and write letters.
func (n *Node) buildDelivery(b *building) {
	c, h, cl := b.c, n.opts.Host, n.cluster
	patience := dispatch.ElectionTimeout(c.Node.Cluster.ElectionTimeout)
	var remote delivery.Remote
	if client := cl.Client(); client != nil {
		n.lines = dispatch.New(dispatch.Deps{Client: client, Peers: cl.PeerNames, SinceContact: cl.SinceContact, SelfFences: cl.StopsWhenLeaderless, ElectionTimeout: patience, Log: n.log})
		n.leads.join(n.lines.SetLeader)
		remote = n.lines
	}
	n.bounce = bounce.New(c.Bounce, bounce.Deps{
		Clustered: remote != nil, Hostname: n.hostname, Host: h, Spool: cl.Spool(), Queue: cl, Resolver: n.noticeRouter(), Metrics: n.reg, Log: n.log, MailLog: b.mailLog,
		Advice: func(host string, said mail.Reply) string { return n.delivery.Advice(host, said) }, Usage: cl.Spool().UsageBreakdown,
	})
	n.alarm = notice.NewProblemNotifier(notice.ProblemDeps{Clustered: remote != nil, Hostname: n.hostname, Spool: cl.Spool(), Commit: cl.NotifyProblems, Now: cl.Now, Log: n.log,
		Recipients: n.noticeRouter().ForQueue})
	n.alarm.SetOperator(c.SMTPD.Postmaster)
	n.warner = notice.NewQuotaNotifier(notice.QuotaDeps{Clustered: remote != nil, Hostname: n.hostname, Quota: cl.Quota(), Spool: cl.Spool(), Limit: replicated{cl}.limit,
		Owners: n.noticeRouter().Owners, Commit: replicated{cl}.warn, Now: cl.Now, Log: n.log})
	n.digester = notice.NewDigester(notice.DigesterDeps{Clustered: remote != nil, Hostname: n.hostname, Spool: cl.Spool(), Enabled: n.filter.DigestEnabled, ReleaseRestriction: n.filter.ReleaseRestriction, Recipients: n.noticeRouter().ForDigest,
		IsPrivate: n.noticeRouter().IsPrivate, Commit: cl.Digest, Now: cl.Now, Zone: time.Local, Log: n.log, Metrics: n.reg})
	n.accuser = notice.NewAbuseNotifier(notice.AbuseDeps{Hostname: n.hostname, Recipients: n.noticeRouter().Contacts, Commit: replicated{cl}.accuse, Now: cl.Now, Log: n.log})
	n.accuser.SetOperator(c.SMTPD.Postmaster)
	n.warden = reputation.NewEnforcer(reputation.EnforcerDeps{Clustered: remote != nil, Relay: cl.Relay(), Spool: cl.Spool(), Act: cl.Act, CloseSessions: n.smtpd.Disconnect, SendNotice: n.accuser.Send, Now: cl.Now, Log: n.log, Metrics: n.reg})
	n.setDigests(c)
	reports := tlsReportQueue{cluster: cl, signer: n.outbound, router: n.noticeRouter()}
	n.policies = resolver.New(travels(c), resolver.Deps{Host: n.opts.Host, Dir: h.FS.PathJoin(c.Node.DataDir, "tls"), Roots: b.self.Roots, Send: reports.sendReport, Log: n.log, Metrics: n.reg})
	n.delivery = delivery.New(c.Delivery, delivery.Deps{
		Host: n.opts.Host, Self: delivery.Self{Node: c.Node.Name, Identity: b.self}, Spool: cl, Mailboxes: b.mirrors, State: cl.Spool(),
		Directory: cl.Directory(), Settings: replicated{cl}.spoolSettings, Now: cl.Now, Log: n.log, MailLog: b.mailLog, Metrics: n.reg,
		EnqueueStats:   func() delivery.EnqueueStats { return delivery.EnqueueStats(cl.IntakeStats()) },
		Remote:         remote,
		RecipientCache: n.filter,
		IsSuspended:    n.enforce.BlocksDelivery,
		SourceIPs:      n.exits.SourceIPs,
		RecordAbuse:    n.outbound.ReportAbuse,
		OnSourceBlock:  func(b session.SourceBlock) { n.exits.RecordBlock(b.Source, b.Receiver+" said: "+b.Reason) },
		TLSPolicies:    n.policies,
		RouteGuards:    n.routeFence,
		LeaderContact: func(since time.Time) session.LeaderContact {
			return patience.LeaderContact(cl.LongestLeaderless(since))
		},
		AppliedTime: cl.AppliedTime,
		Traces:      n.board,
	})
	n.pusher.Store(n.delivery)
}

// buildHouse says what the leader does as time passes.
func (n *Node) buildHouse(b *building) {
	c, cl := b.c, n.cluster
	n.house = n.delivery.NewHousekeeper(cl, cl.Spool())
	n.house.AddTask("filter memory", (&filter.Pruner{State: cl.Learned(), Proposer: cl, Now: cl.Now}).Prune)
	n.house.AddTask("mirrors", n.mirror.Load().Expire)
	n.house.AddTask("removed domains", cl.ExpireDomains)
	n.house.AddTask("route setters", (&housekeeping.RouteMarker{Cluster: cl, Node: c.Node.Name}).Mark)
	keys := housekeeping.KeyRotator{Cluster: cl, Host: n.opts.Host}
	n.house.AddTask("filter key", keys.RotateFilterKey)
	n.house.AddTask("forward key", keys.RotateSRSKey)
	n.srsMX = &forward.MXChecker{Hostname: n.hostname, Domain: n.forward.SRSDomain, Relay: cl.Relay(),
		Directory: cl.Directory(), DNS: n.opts.Host.DNS}
	n.srsMX.SetHosts(c.API.MXHosts)
	n.house.AddTask("forward domain", n.srsMX.Check)
	n.house.AddTask("late mail", (&bounce.DelayWarner{State: cl.Spool(), Proposer: cl, Now: cl.Now, DelayAfter: n.bounce.DelayAfter}).RunOnce)
	n.house.AddTask("old mail", (&bounce.LifetimeEnforcer{State: cl.Spool(), Proposer: cl, Now: cl.Now, PerSender: n.bounce.PerSender, Log: n.log}).RunOnce)
	n.house.AddTask("history", func(ctx context.Context) error {
		return housekeeping.ExpireHistory(ctx, cl, time.Duration(n.life.Load()))
	})
	n.house.AddTask("events", n.webhooks.Expire)
	n.house.AddTask("usage", (&housekeeping.UsagePruner{State: cl.Relay(), Cluster: cl, Now: cl.Now}).Prune)
	n.house.AddTask("announcements", n.announcer().RunOnce)
	n.house.AddTask("sessions", func(ctx context.Context) error { return housekeeping.ExpireSessions(ctx, cl) })
	n.house.AddTask("filter lists", func(ctx context.Context) error { return housekeeping.ExpireLists(ctx, cl) })
}

func (n *Node) buildAPI(b *building) {
	c, cl := b.c, n.cluster
	n.issuer = oidc.New(n.opts.Host)
	n.setPortal(&c.Portal)
	n.setShelf(c)
	n.applied.Store(c)
	n.api = api.New(c.API, api.Deps{
		Node: b.mirrors, Mirror: n.mirror.Load(), Filter: n.filter, Relay: n.outbound, Hasher: n.signin, Forwarding: n.forward, Users: visitors{cl, n}, Auth: n.signin, Port25: n.access,
		Events: n.webhooks, ClusterID: cl.Identity().Cluster,
		Rules: cl, DryRunRule: n.enforce.DryRun, WouldHold: n.enforce.WouldHold,
		Mailbox: n.mailbox, Submit: n.smtpd.Submit, Tracer: n.onlooker(),
		Shop: shop{n}, OIDC: voucher{n.issuer}, Require2FA: n.needFactor.Load, PortalURL: func() string { return *n.portalURL.Load() },
		Host: n.opts.Host, Log: n.log, MailLog: b.mailLog, Metrics: n.reg, DataDir: c.Node.DataDir, Name: c.Node.Name,
		Version: n.opts.Version, Hostname: n.hostname, NotReady: n.NotReady, Warnings: n.warnings, Admit: n.admit, Disk: n.diskUsage,
		Proxies:      func() []netip.Prefix { return n.portal.Proxies() },
		ServiceAddrs: func() diagnose.ServiceAddrs { return n.reached(c) }, MaxMessageSize: n.smtpd.MaxMessageBytes,
		Sandbox:    func() *wire.Confinement { return confinementOf(n.confined.Load()) },
		Encryption: n.encryption, RotateKey: n.exchangeKey,
		PushSourceIPs: n.delivery.Sources, SourceIPPool: n.exits.Addresses, InspectRemote: n.delivery.Inspect,
		Flow: cl.Traffic, Leader: cl.Leader, Replica: replica{cl}, Cluster: together{cl}, FilterDefaults: n.filter.Defaults, DNSWatch: dnsWatch{n.dns, cl},
	})
	n.openPortal(c)
}
