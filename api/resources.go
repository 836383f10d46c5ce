package api

import (
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/backups"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/filtering"
	"bsmtpd/api/identity"
	"bsmtpd/api/inboxlinks"
	"bsmtpd/api/lineaccess"
	"bsmtpd/api/mailcopy"
	"bsmtpd/api/mirrors"
	"bsmtpd/api/moves"
	"bsmtpd/api/nodes"
	"bsmtpd/api/objects"
	"bsmtpd/api/queues"
	"bsmtpd/api/sending"
	"bsmtpd/api/topology"
	"bsmtpd/api/tracking"
	"bsmtpd/api/webmail"
	"bsmtpd/internal/spill"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// resources holds the endpoint handlers and the helpers that they share.
type resources struct {
	streams      endpoint.Streamer
	addresses    topology.Addresses
	sources      topology.SourceHandler
	cluster      nodes.ClusterHandler
	backups      backups.Handler
	objects      objects.Handler
	trace        nodes.TraceHandler
	accounts     accounts.Handler
	mailboxes    accounts.MailboxHandler
	moves        moves.Handler
	domains      accounts.DomainHandler
	settings     accounts.SettingsHandler
	imports      accounts.ImportHandler
	recipients   accounts.RecipientHandler
	ldap         accounts.LDAPHandler
	audit        accounts.AuditHandler
	dnsChecks    domaindns.CheckHandler
	dnsWatch     domaindns.MonitorHandler
	sessions     identity.SessionHandler
	users        identity.UserHandler
	passwords    identity.PasswordHandler
	queues       queues.Handler
	suspensions  queues.SuspensionHandler
	summarizer   queues.Summarizer
	search       queues.Search
	messages     queues.MessageHandler
	releaseGuard queues.ReleaseGuard
	quarantine   queues.QuarantineHandler
	actions      queues.ActionHandler
	history      tracking.HistoryHandler
	events       tracking.EventHandler
	lists        filtering.ListHandler
	samples      filtering.SampleHandler
	votes        filtering.VoteHandler
	dmarc        filtering.DMARCHandler
	rules        filtering.RuleHandler
	servers      sending.ServerHandler
	requests     sending.RequestHandler
	forwards     sending.ForwardHandler
	dkim         sending.DKIMHandler
	usage        sending.UsageHandler
	mirrors      mirrors.Handler
	access       lineaccess.Handler
	logins       lineaccess.LoginHandler
	webmail      webmail.Handler
	inboxLinks   inboxlinks.Handler
	mailcopy     mailcopy.Handler
	explain      diagnose.ExplainHandler
	advice       diagnose.AdviceHandler
	overview     diagnose.OverviewHandler
	status       diagnose.StatusHandler
	find         diagnose.FindHandler
	senders      diagnose.SenderHandler
	routes       diagnose.RouteHandler
}

// connectResources gives each handler its dependencies.
func (s *Server) connectResources() {
	r, d := &s.resources, &s.deps
	r.streams = endpoint.Streamer{
		Log: s.log, MaxImport: func() mail.Size { return s.config().MaxImport },
		ReadTimeout:  func() time.Duration { return s.config().ReadTimeout },
		WriteTimeout: func() time.Duration { return s.config().WriteTimeout },
		Node:         d.Node, ImportSlots: make(chan struct{}, endpoint.MaxLargeImports),
		NewBuffer: func() *spill.Buffer {
			return &spill.Buffer{Host: d.Host, Dir: d.Host.FS.PathJoin(d.DataDir, "tmp"), CheckSpace: d.CheckSpace}
		},
	}
	r.addresses = topology.Addresses{
		Node: d.Node, Host: d.Host, NodeName: d.Name, Hostname: d.Hostname, PushSourceIPs: d.PushSourceIPs, BindIPs: d.BindIPs, SourceIPPool: d.SourceIPPool, ClientCert: d.ClientCert,
		Cluster: d.Cluster, ConfiguredMX: func() []string { return s.config().MXHosts },
	}
	r.sources = topology.SourceHandler{Node: d.Node, Addresses: &r.addresses}
	r.cluster = nodes.ClusterHandler{
		Log: s.log, RotateKey: d.RotateKey, Adopt: d.Adopt, Cluster: d.Cluster,
		BackupSlots: make(chan struct{}, nodes.MaxConcurrentBackups), Streams: &r.streams,
	}
	r.backups = backups.Handler{Service: d.Backups, Streams: &r.streams}
	r.objects = objects.Handler{Service: d.Objects, Log: s.log}
	r.trace = nodes.TraceHandler{
		Node: d.Node, Tracer: d.Tracer, Log: s.log, NodeName: d.Name, Stopping: s.stopping, Streams: &r.streams,
	}
	r.accounts = accounts.Handler{
		Node: d.Node, UserStore: d.Users, Orders: d.Orders, Host: d.Host, Log: s.log, Settings: &r.settings,
		Streams: &r.streams, Suspensions: &r.suspensions, Mailboxes: &r.mailboxes, Resolver: d.Resolver,
	}
	r.mailboxes = accounts.MailboxHandler{
		Node: d.Node, DefaultAllowance: func() directory.Allowance { return s.config().Mailboxes.allowance() },
		Accounts: &r.accounts, Passwords: &r.passwords,
	}
	r.moves = moves.Handler{Service: d.Moves, Streams: &r.streams}
	r.domains = accounts.DomainHandler{
		Node: d.Node, Mirror: d.Mirror, DNS: d.DNSWatch, Accounts: &r.accounts, Settings: &r.settings,
		Streams: &r.streams,
	}
	r.settings = accounts.SettingsHandler{Node: d.Node, Log: s.log, Defaults: d.FilterDefaults}
	r.imports = accounts.ImportHandler{
		Node: d.Node, Log: s.log, Accounts: &r.accounts, Domains: &r.domains, Relay: d.Relay, Settings: &r.settings, Streams: &r.streams,
		AuditPasswordExport: d.AuditPasswordExport,
	}
	r.recipients = accounts.RecipientHandler{Node: d.Node, Settings: &r.settings, Streams: &r.streams}
	r.ldap = accounts.LDAPHandler{Node: d.Node, Syncer: d.LDAP, Settings: &r.settings}
	r.audit = accounts.AuditHandler{Node: d.Node, Streams: &r.streams}
	r.dnsChecks = domaindns.CheckHandler{
		Node: d.Node, Relay: d.Relay, DNS: d.DNSWatch, Host: d.Host, ProbeTimeout: s.probeTimeout,
		Addresses: &r.addresses,
	}
	r.dnsWatch = domaindns.MonitorHandler{
		Node: d.Node, DNS: d.DNSWatch, ProbeTimeout: s.probeTimeout, Streams: &r.streams, Checks: &r.dnsChecks,
	}
	r.sessions = identity.SessionHandler{
		Operations: &s.operations,
		Node:       d.Node, Hasher: d.Hasher, Store: d.Users, Auth: d.Auth, OIDC: d.OIDC, PortalURL: d.PortalURL,
		Log: s.log, Hostname: d.Hostname, Replica: d.Replica, Streams: &r.streams, KeepSubjects: d.KeepSubjects,
	}
	r.users = identity.UserHandler{
		Node: d.Node, Hasher: d.Hasher, Store: d.Users, Auth: d.Auth, Streams: &r.streams,
	}
	r.passwords = identity.PasswordHandler{
		Node: d.Node, Hasher: d.Hasher, Auth: d.Auth, Streams: &r.streams,
	}
	r.queues = queues.Handler{
		Node: d.Node, Search: &r.search, Streams: &r.streams, Summarizer: &r.summarizer,
	}
	r.suspensions = queues.SuspensionHandler{Node: d.Node, Queues: &r.queues}
	r.summarizer = queues.Summarizer{Node: d.Node}
	r.search = queues.Search{Node: d.Node, Streams: &r.streams}
	r.messages = queues.MessageHandler{
		Node: d.Node, Audit: d.Users, Log: s.log, ReleaseGuard: &r.releaseGuard, Search: &r.search,
		Streams: &r.streams, Summarizer: &r.summarizer, WithEnvelope: mailbox.WithEnvelope,
	}
	r.releaseGuard = queues.ReleaseGuard{Node: d.Node, WouldHold: d.WouldHold, Defaults: d.FilterDefaults}
	r.quarantine = queues.QuarantineHandler{
		Node: d.Node, Actions: &r.actions, Messages: &r.messages, ReleaseGuard: &r.releaseGuard, Search: &r.search,
	}
	r.actions = queues.ActionHandler{
		Node: d.Node, Filter: d.Filter, Forwarding: d.Forwarding, Log: s.log, MailLog: d.MailLog, NodeName: d.Name,
		Replica: d.Replica, Rescanner: d.Rescanner, ReleaseGuard: &r.releaseGuard, Search: &r.search, Streams: &r.streams,
	}
	if d.Mailbox != nil {
		r.actions.TrainReleased = d.Mailbox.TrainReleased
	}
	r.history = tracking.HistoryHandler{
		Node: d.Node, KeepSubjects: d.KeepSubjects, Mirror: d.Mirror, ReleaseGuard: &r.releaseGuard, Search: &r.search, Streams: &r.streams,
		Votes: d.Votes,
	}
	r.events = tracking.EventHandler{
		Node: d.Node, Events: d.Events, Host: d.Host, ClusterID: d.ClusterID,
		MaxConnections: func() int { return s.config().MaxConnections },
		WriteTimeout:   func() time.Duration { return s.config().WriteTimeout }, Streams: &r.streams,
	}
	r.lists = filtering.ListHandler{Node: d.Node, Log: s.log, FilterOffReason: r.settings.FilterOffReason, Streams: &r.streams}
	r.samples = filtering.SampleHandler{
		Node: d.Node, Filter: d.Filter, MessageSlots: make(chan struct{}, filtering.MaxConcurrentSamples), Search: &r.search,
		Streams: &r.streams,
	}
	r.votes = filtering.VoteHandler{Node: d.Node, Filter: d.Filter}
	r.dmarc = filtering.DMARCHandler{Reporter: d.DMARCReports, Log: s.log}
	r.rules = filtering.RuleHandler{Node: d.Node, Rules: d.Rules, DryRunRule: d.DryRunRule}
	r.servers = sending.ServerHandler{
		Node: d.Node, Relay: d.Relay, Addresses: &r.addresses, Search: &r.search, Streams: &r.streams, Accounts: &r.accounts,
	}
	r.requests = sending.RequestHandler{
		Node: d.Node, Relay: d.Relay, Registrar: d.Registrar, Hasher: d.Hasher, Addresses: &r.addresses, Streams: &r.streams,
	}
	r.forwards = sending.ForwardHandler{
		Node: d.Node, Forwarding: d.Forwarding, Host: d.Host, Streams: &r.streams,
	}
	r.dkim = sending.DKIMHandler{
		Node: d.Node, Host: d.Host, ProbeTimeout: s.probeTimeout, Streams: &r.streams,
	}
	r.usage = sending.UsageHandler{
		Node: d.Node, Relay: d.Relay, Mirror: d.Mirror, Log: s.log, Streams: &r.streams,
	}
	r.mirrors = mirrors.Handler{
		Node: d.Node, Relay: d.Relay, Mirror: d.Mirror, Streams: &r.streams,
	}
	r.access = lineaccess.Handler{Node: d.Node, Enforcer: d.Port25, Streams: &r.streams}
	r.logins = lineaccess.LoginHandler{
		Node: d.Node, Log: s.log, DuplicateCount: s.metrics.duplicateLogins, EventCount: s.metrics.logins,
		Streams: &r.streams, Summarizer: &r.summarizer,
	}
	r.webmail = webmail.Handler{
		Node: d.Node, Mailbox: d.Mailbox, Submit: d.Submit, Host: d.Host, Log: s.log, State: webmail.NewState(),
		SubmitSize: d.SubmitSize, Inboxes: d.Users, Streams: &r.streams,
	}
	r.inboxLinks = inboxlinks.Handler{Node: d.Node, Store: d.Users, Secrets: d.Hasher, PortalURL: d.PortalURL}
	r.mailcopy = mailcopy.Handler{Node: d.Node, Mailbox: d.Mailbox, Streams: &r.streams}
	r.explain = diagnose.ExplainHandler{
		Node: d.Node, Relay: d.Relay, Enforcer: d.Port25, Mirror: d.Mirror, DNS: d.DNSWatch, Rules: d.Rules,
		Admit: d.Admit, ProbeTimeout: s.probeTimeout, UnmatchedLogins: d.UnmatchedLogins, Tracer: d.Tracer, ProbeOrigin: d.ProbeOrigin,
		Addresses: &r.addresses, DNSChecks: &r.dnsChecks, Summarizer: &r.summarizer,
		Resolver: d.Resolver, Verifier: d.Verifier, RuleAgainst: d.RuleAgainst,
		DeliveryStop: d.DeliveryStop, History: &r.history,
	}
	r.advice = diagnose.AdviceHandler{
		Node: d.Node, Mailbox: d.Mailbox, Host: d.Host, Hostname: d.Hostname, MaxMessageSize: d.MaxMessageSize,
		ServiceAddrs: d.ServiceAddrs, ProbeTimeout: s.probeTimeout, Sources: &r.sources, Addresses: &r.addresses,
		DNSChecks: &r.dnsChecks, MailClientSettings: d.MailClientSettings,
	}
	r.overview = diagnose.OverviewHandler{
		Node: d.Node, Metrics: d.Metrics, DataDir: d.DataDir, NodeName: d.Name, Version: d.Version,
		NotReady: d.NotReady, IsDiskFull: d.IsDiskFull, Warnings: d.Warnings, Affected: d.Affected, Admit: d.Admit,
		Disk: d.Disk, Flow: d.Flow, Cluster: d.Cluster, UnmatchedLogins: d.UnmatchedLogins,
		Rulebook: &r.rules, Search: &r.search, Summarizer: &r.summarizer, Setup: d.Setup, DNS: d.Host.DNS, Addresses: &r.addresses,
		DeliveryStop: d.DeliveryStop,
	}
	r.status = diagnose.StatusHandler{
		DeliveryStop: d.DeliveryStop,
		Node:         d.Node, Cluster: d.Cluster, NodeName: d.Name, Version: d.Version, NotReady: d.NotReady, Warnings: d.Warnings,
		Sandbox: d.Sandbox, Encryption: d.Encryption, Setup: d.Setup, Leader: d.Leader, Started: s.started,
		TokenWarnings: s.formerTokenWarnings, UnmatchedLogins: d.UnmatchedLogins, Rulebook: &r.rules, Settings: &r.settings,
	}
	r.find = diagnose.FindHandler{
		Node: d.Node, Accounts: &r.accounts, Addresses: &r.addresses, Explain: &r.explain, History: &r.history,
		Search: &r.search,
	}
	r.senders = diagnose.SenderHandler{
		Node: d.Node, Hostname: d.Hostname, PushSourceIPs: d.PushSourceIPs, Addresses: &r.addresses,
	}
	r.routes = diagnose.RouteHandler{
		Node: d.Node, Hostname: d.Hostname, InspectRemote: d.InspectRemote,
		Accounts: &r.accounts, Addresses: &r.addresses, Domains: &r.domains,
	}
	r.overview.Init()
}

func (s *Server) probeTimeout() time.Duration { return s.config().ProbeTimeout }

// registerAll registers every endpoint. It runs again for the OpenAPI document, so it must have no other effect.
func (s *Server) registerAll(a huma.API) {
	r := &s.resources
	r.status.Register(a)
	r.overview.RegisterOverview(a)
	r.overview.RegisterQueueStats(a)
	r.trace.Register(a)
	r.accounts.RegisterAccounts(a)
	r.mailboxes.Register(a)
	r.find.RegisterCustomers(a)
	r.imports.Register(a)
	r.moves.Register(a)
	r.domains.RegisterDomains(a)
	r.domains.RegisterRemovedDomains(a)
	r.dnsWatch.Register(a)
	r.routes.Register(a)
	r.recipients.Register(a)
	r.ldap.Register(a)
	r.servers.RegisterRelay(a)
	r.requests.Register(a)
	r.forwards.Register(a)
	r.mirrors.Register(a)
	r.passwords.Register(a)
	r.dkim.Register(a)
	r.servers.RegisterLimits(a)
	r.usage.Register(a)
	r.explain.RegisterRelayExplain(a)
	r.senders.RegisterRelaySenders(a)
	r.dnsChecks.Register(a)
	r.access.Register(a)
	r.settings.Register(a)
	r.explain.RegisterExplain(a)
	r.accounts.RegisterOrders(a)
	r.advice.Register(a)
	r.queues.Register(a)
	r.find.RegisterFind(a)
	r.messages.Register(a)
	r.webmail.Register(a)
	r.inboxLinks.Register(a)
	r.mailcopy.Register(a)
	r.history.Register(a)
	r.events.Register(a)
	r.actions.Register(a)
	r.quarantine.Register(a)
	r.senders.RegisterHeader(a)
	r.suspensions.Register(a)
	r.rules.Register(a)
	r.sources.Register(a)
	r.logins.Register(a)
	r.lists.Register(a)
	r.samples.Register(a)
	r.votes.Register(a)
	r.dmarc.Register(a)
	r.audit.Register(a)
	r.cluster.RegisterCluster(a)
	r.cluster.RegisterKey(a)
	r.backups.Register(a)
	r.objects.Register(a)
	r.users.Register(a)
	r.sessions.RegisterSessions(a)
	r.sessions.RegisterPasskeys(a)
}

// Topology returns the lookup for the provider's own addresses.
func (s *Server) Topology() *topology.Addresses { return &s.resources.addresses }

// Events returns the event feed handler, which also encodes events for webhooks.
func (s *Server) Events() *tracking.EventHandler { return &s.resources.events }
