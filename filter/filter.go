// Package filter checks inbound mail before it is accepted: the client, the sender, the recipients and the content.
// Each node has one Filter, which starts a Transaction for each message. A Recorder replicates what the filter
// learns. chain.go lists the stages in order.
//
// Code that decides whether a message may pass, in either direction, belongs in this folder:
//
//	attachment           finds executables, macros and encrypted archives in attachments
//	attachment/vba       extracts the source of Office macros
//	attachment/worker    runs attachment inspection in sandboxed processes
//	classifier           spam classifier
//	classifier/train     command that builds the classifier's base model
//	ldapsync             syncs recipient lists from LDAP directories
//	ldapsync/sources     stored LDAP settings and the outcome of each sync
//	learned              greylist, recipient cache, trained tokens, reputations and correspondents
//	links                finds the domains that a message links to
//	lists                blocklists and allowlists
//	lists/cache          in-memory cache of those lists
//	outbound             checks and DKIM signing of outbound mail
//	outbound/arf         parses feedback loop complaints
//	outbound/reputation  collects abuse signals and acts on reputation changes
//	policy               customers' filter settings, and the verdict on a message
//	probe                DNS blocklist queries and recipient callouts
//	rescan               checks waiting mail again after training or new virus signatures
//	rulebook             operator rules that hold, suspend, reject or limit mail
//	rulebook/enforce     applies those rules
//	scanner              clients for Rspamd, clamd and milters
//	sender               scores the sender: authentication, DNS names, look-alike domains and reputation
//	votes                customers' reports of spam and wanted mail, and their tally for a message
package filter

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/filter/attachment/worker"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/lists/cache"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/scanner"
	"bsmtpd/filter/votes"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/limit"
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Deps holds the dependencies of a Filter.
type Deps struct {
	Host     host.Host
	Hostname string // this server's name in Authentication-Results
	Node     string

	Directory directory.Reader
	Limits    func() directory.Limits
	Policy    policy.Reader
	Lists     lists.Reader
	Learned   learned.Reader
	Votes     votes.Reader
	Users     users.Reader
	History   history.Reader
	Spool     spool.Reader
	Folders   folders.Reader
	Proposer  command.Proposer

	// Version returns a number that increases with each change to Directory, Policy, Lists or an account's partner.
	Version func() uint64
	Now     func() mail.Time // the spool's clock

	// ReportDMARC counts a message for DMARC aggregate reports. It may be nil.
	ReportDMARC func(msgauth.Handling)

	// ReadBarrier waits until the state is up to date. It is nil if the state always is.
	ReadBarrier func(context.Context) error

	// IsRelayClient reports whether a customer's server may relay from the address.
	IsRelayClient func(netip.Addr) bool

	ListSync ListSync // nil if no recipient list is synced

	HasCalloutTurn func() bool // see probe.VerifierDeps.HasTurn

	Self        *smtpclient.Identity
	Sources     func() *smtpclient.Sources
	RouteGuards smtpclient.RouteGuardFunc
	Lines       smtpclient.Lines
	Log         *slog.Logger
	Metrics     *metric.Registry
}

// Filter checks inbound mail and scans outbound mail. Each node has one. Create it with New, then call Run.
type Filter struct {
	deps          Deps
	config        atomic.Pointer[parsedConfig]
	metrics       *metrics
	recorder      *Recorder
	senders       *senderStore
	votes         voteCache
	lists         *cache.Cache
	dnsbl         *probe.DNSBL
	domainLists   *probe.DomainLists
	verifier      *probe.Verifier
	scanners      *scanner.Manager
	workers       *worker.Pool
	health        *scannerHealth
	deferred      deferredRecipients
	retries       retryTable // by retryKey
	unlisted      retryTable // by unlistedKey
	harvestLog    harvestLog
	summaryKey    *lru.Cache[struct{}, *policy.Key]     // see signingKey
	summarySigner *lru.Cache[struct{}, *policy.Signer]  // see Signer
	listEnforced  *lru.Cache[policy.Scope, bool]        // see policy.Reader.ListEnforced
	ownDomains    *lru.Cache[mail.Login, []mail.Domain] // each account's first maxOwnDomains domains
	parsers       sync.Pool                             // of *mimeparse.Message
	classifiers   sync.Pool                             // of *classifier.Classifier
	connRates     limit.Buckets[rateKey]
	messageRates  limit.Buckets[rateKey]
	pushResults   chan pushResult
	junkMoves     chan junkMove
}

// maxWorkers is the maximum number of concurrent attachment inspection processes.
const maxWorkers = 4

// parsedConfig is a Config together with the values derived from it.
type parsedConfig struct {
	Config
	defaults   policy.Settings
	rules      *lru.Cache[policy.Scope, *policy.Rules] // customers' settings, resolved with these defaults
	trusted    []netip.Prefix
	upstreamMX []netip.Prefix
	auth       *msgauth.Verifier
	senderDNS  *senderDNS
	dns        host.DNS // Probe.Resolver if set, or else the system resolver
}

// New returns a Filter with the given settings.
func New(c Config, d Deps) (*Filter, error) {
	f := &Filter{deps: d, metrics: newMetrics(d.Metrics), lists: cache.New(d.Lists, d.Version), health: newScannerHealth(),
		pushResults: make(chan pushResult, maxPushResults),
		recorder:    NewRecorder(d.Learned, d.Proposer, d.Now, d.Log, d.Metrics), scanners: scanner.NewManager(d.Host.Net, d.Log, d.Metrics),
		workers: worker.New(d.Host.StartWorker, maxWorkers).Instrument(d.Log, d.Metrics)}
	f.junkMoves = make(chan junkMove, maxPendingMoves)
	f.votes.voters = lru.New[mail.Login, votes.Voter](maxCachedVoters)
	f.senders = newSenderStore(f.recorder)
	f.summaryKey, f.summarySigner = lru.New[struct{}, *policy.Key](1), lru.New[struct{}, *policy.Signer](1)
	f.listEnforced, f.ownDomains = lru.New[policy.Scope, bool](maxCachedRules), lru.New[mail.Login, []mail.Domain](maxCachedDomainLists)
	var err error
	if f.dnsbl, err = probe.NewDNSBL(c.Probe, d.Host.DNS, d.Log, d.Metrics); err != nil {
		return nil, err
	}
	f.domainLists = probe.NewDomainLists(d.Host.DNS, d.Log, d.Metrics)
	f.verifier = probe.NewVerifier(c.Probe.Callouts, probe.VerifierDeps{Host: d.Host, Self: d.Self, Sources: d.Sources, RouteGuards: d.RouteGuards, Lines: d.Lines, Directory: d.Directory,
		Recorder: calloutRecorder{f}, LastStopped: f.lastStopped, HasTurn: d.HasCalloutTurn, Log: d.Log, Metrics: d.Metrics})
	return f, f.SetConfig(c)
}

// SetConfig validates and applies new settings. Transactions in progress keep the old ones.
func (f *Filter) SetConfig(c Config) error {
	if err := c.Check(); err != nil {
		return err
	}
	cfg := &parsedConfig{Config: c, rules: lru.New[policy.Scope, *policy.Rules](maxCachedRules)}
	cfg.defaults, _ = policy.Parse(c.Defaults)
	cfg.trusted, _ = mail.ParseNetworks(c.TrustedNetworks)
	cfg.upstreamMX, _ = mail.ParseNetworks(c.UpstreamMX)
	sealers, _ := parseDomains(c.TrustedSealers)
	var err error
	if cfg.dns, err = c.Probe.DNS(f.deps.Host.DNS); err != nil {
		return err
	}
	if old := f.config.Load(); old != nil && slices.Equal(old.TrustedSealers, c.TrustedSealers) && slices.Equal(old.Probe.Resolver, c.Probe.Resolver) {
		cfg.auth = old.auth // keep its DNS cache
	} else {
		cfg.auth = msgauth.New(cfg.dns, msgauth.Settings{AuthservID: f.deps.Hostname, TrustedSealers: sealers})
	}
	cfg.senderDNS = newSenderDNS(cfg.dns)
	f.verifier.SetConfig(c.Probe.Callouts)
	if err := errors.Join(f.scanners.SetConfig(c.Config), f.dnsbl.SetConfig(c.Probe), f.domainLists.SetConfig(c.Probe)); err != nil {
		return err
	}
	f.config.Store(cfg)
	return nil
}

// DNS returns the resolver used for DNSBL queries and sender authentication.
func (f *Filter) DNS() host.DNS { return f.config.Load().dns }

// DNSBL returns the client for the configured DNS blocklists.
func (f *Filter) DNSBL() *probe.DNSBL { return f.dnsbl }

// LookupDNSBL returns the DNSBLs that list an address. complete is true if every DNSBL answered.
func (f *Filter) LookupDNSBL(ctx context.Context, a netip.Addr) (lists []string, complete bool) {
	s := f.dnsbl.Lookup(ctx, a)
	return s.Lists, s.Unanswered == 0
}

// LookupAbuseListings is like LookupDNSBL, but omits policy listings such as the Spamhaus PBL.
func (f *Filter) LookupAbuseListings(ctx context.Context, a netip.Addr) (lists []string, complete bool) {
	s := f.dnsbl.Lookup(ctx, a)
	return s.AbuseLists, s.Unanswered == 0
}

// Run performs the filter's background work until ctx is done.
func (f *Filter) Run(ctx context.Context) error {
	defer f.scanners.Close()
	defer f.workers.Close()
	var group errgroup.Group
	group.Go(func() error { f.workers.Probe(ctx); return nil })
	for _, run := range []func(context.Context) error{f.recorder.Run, f.senders.run, f.dnsbl.Run, f.domainLists.Run, f.verifier.Run, f.monitorScanners, f.processPushResults, f.processMoves} {
		group.Go(func() error { return run(ctx) })
	}
	return group.Wait()
}

func (c *parsedConfig) isTrusted(a netip.Addr) bool {
	return !a.IsValid() || slices.ContainsFunc(c.trusted, func(p netip.Prefix) bool { return p.Contains(a.Unmap()) })
}

// CheckConnection applies the connection rate limit before the SMTP greeting, and starts the client's DNSBL
// lookups.
func (f *Filter) CheckConnection(client netip.Addr) error {
	cfg := f.config.Load()
	if cfg.isTrusted(client) || f.IsUpstreamMX(client) {
		return nil
	}
	if cfg.ConnectionRate > 0 && !allowRate(&f.connRates, client, cfg.ConnectionRate, false) {
		return f.reject("connections", policy.CauseRateLimited, mail.Reply{Code: 421, Status: mail.Status{4, 7, 0},
			Text: "too many connections from your address within a minute; try again later"}, "")
	}
	f.dnsbl.Prefetch(client)
	return nil
}

// IsForgedHeader reports whether a header field of an incoming message could be mistaken for this server's own: any
// filter summary header, or an Authentication-Results header in this server's name.
func (f *Filter) IsForgedHeader(field []byte) bool {
	name, _, _ := bytes.Cut(field, []byte{':'})
	return strings.EqualFold(string(bytes.TrimSpace(name)), policy.SummaryHeader) || f.config.Load().auth.IsForged(field)
}

// rateKey identifies a client's bucket. A changed limit starts a new bucket, so that lowering it defers no mail at once.
type rateKey struct {
	network   netip.Prefix
	perMinute int
}

// allowRate reports whether a client is within its limit on this node, and counts the event unless dryRun is set.
func allowRate(buckets *limit.Buckets[rateKey], client netip.Addr, perMinute int, dryRun bool) bool {
	key := rateKey{limit.Network(client), perMinute}
	rate := limit.Rate{Burst: perMinute, Window: time.Minute}
	if dryRun {
		return rate.Wait(buckets.Level(key, rate, time.Now())) == 0
	}
	return buckets.Take(key, rate, time.Now()) == 0
}

// logPanic logs and counts a panic in a stage.
func (f *Filter) logPanic(stage string, p any) {
	f.metrics.panics.Inc()
	f.deps.Log.Error("panic while filtering a message; please report this bug", "stage", stage, "panic", p, "stack", string(debug.Stack()))
}

// reject counts a rejection under the metric label reason and returns it as an error.
func (f *Filter) reject(reason string, cause policy.Cause, r mail.Reply, detail string) error {
	f.metrics.rejected.WithLabelValues(reason).Inc()
	return &policy.Rejection{Reply: r, Reason: reason, Detail: detail, Cause: cause}
}
