// Package filter checks inbound mail before it is accepted: the client, the sender, the recipients
// and the content. chain.go lists the stages in order.
//
// Code that decides whether a message may pass, in either direction, belongs in this folder:
//
//	attachment           finds executables, macros and encrypted archives in attachments
//	attachment/vba       extracts the source of Office macros
//	attachment/worker    runs attachment inspection in sandboxed processes
//	classifier           spam classifier
//	classifier/train     command that builds the classifier's base model
//	learned              greylist, recipient cache and trained tokens
//	lists                blocklists and allowlists
//	lists/cache          in-memory cache of those lists
//	outbound             checks and DKIM signing of outbound mail
//	outbound/reputation  collects abuse signals and acts on reputation changes
//	policy               customers' filter settings, and the verdict on a message
//	probe                DNS blocklist queries and recipient call-outs
//	rulebook             operator rules that hold, suspend, reject or limit mail
//	rulebook/enforce     applies those rules
//	scanner              clients for Rspamd, clamd and milters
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
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"bsmtpd/account/directory"
	"bsmtpd/filter/attachment/worker"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/lists/cache"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/scanner"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/smtpclient"
)

// Deps is what a Filter works with.
type Deps struct {
	Host     host.Host
	Hostname string // of this server, as it stands in Authentication-Results
	Node     string

	Directory directory.Reader
	Limits    func() directory.Limits
	Policy    policy.Reader
	Lists     lists.Reader
	Memory    learned.Reader
	Learner   command.Proposer

	// Version is greater after each change that Directory, Policy or Lists sees.
	Version func() uint64
	Now     func() mail.Time // the spool's

	// Fresh waits until the state is up to date. It is nil if the state always is.
	Fresh func(context.Context) error

	Self    *smtpclient.Self
	Sources func() *smtpclient.Sources
	Fences  smtpclient.Fences
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Filter is a node's. Make it with New, then Run it.
type Filter struct {
	deps    Deps
	set     atomic.Pointer[settings]
	m       *metrics
	notes   *Notebook
	lists   *cache.Copies
	blocked *probe.BlockLists
	servers *probe.Recipients
	engines *scanner.Panel
	cells   *worker.Pool
	outage  *outage
	waiting waiting
	wishes  wishes
	came    *Rates // connections
	sent    *Rates // messages
	pushes  chan pushed
}

// maxCells look into files at a time.
const maxCells = 4

// settings are a Config made ready for use.
type settings struct {
	Config
	defaults policy.Settings
	trusted  []netip.Prefix
	proof    *msgauth.Verifier
	dns      host.DNS // Probe.Resolver's, or else the machine's
}

// New makes a filter.
func New(c Config, d Deps) (*Filter, error) {
	f := &Filter{deps: d, m: newMetrics(d.Metrics), lists: cache.New(d.Lists, d.Version), outage: newOutage(), pushes: make(chan pushed, maxPushed), came: NewRates(), sent: NewRates(),
		notes: NewNotebook(d.Memory, d.Learner, d.Now, d.Log, d.Metrics), engines: scanner.NewPanel(d.Host.Net, d.Log, d.Metrics),
		cells: worker.New(d.Host.Cell, maxCells).Tell(d.Log, d.Metrics)}
	var err error
	if f.blocked, err = probe.NewBlockLists(c.Probe, d.Host.DNS, d.Log, d.Metrics); err != nil {
		return nil, err
	}
	f.servers = probe.NewRecipients(c.Probe.CallOuts, probe.RecipientDeps{Host: d.Host, Self: d.Self, Sources: d.Sources, Fences: d.Fences, Directory: d.Directory,
		Learner: heard{f}, Log: d.Log, Metrics: d.Metrics})
	return f, f.SetConfig(c)
}

// SetConfig takes new settings. Messages that somebody is at keep the old ones.
func (f *Filter) SetConfig(c Config) error {
	if err := c.Check(); err != nil {
		return err
	}
	s := &settings{Config: c}
	s.defaults, _ = policy.Parse(c.Defaults)
	s.trusted, _ = mail.ParseNetworks(c.Trusted)
	sealers, _ := parseDomains(c.Sealers)
	var err error
	if s.dns, err = c.Probe.DNS(f.deps.Host.DNS); err != nil {
		return err
	}
	if old := f.set.Load(); old != nil && slices.Equal(old.Sealers, c.Sealers) && slices.Equal(old.Probe.Resolver, c.Probe.Resolver) {
		s.proof = old.proof // it remembers answers of DNS
	} else {
		s.proof = msgauth.New(s.dns, msgauth.Settings{AuthservID: f.deps.Hostname, TrustedSealers: sealers})
	}
	f.servers.SetConfig(c.Probe.CallOuts)
	if err := errors.Join(f.engines.SetConfig(c.Config), f.blocked.SetConfig(c.Probe)); err != nil {
		return err
	}
	f.set.Store(s)
	f.wishes.forget()
	return nil
}

// DNS is what answers about block lists and senders.
func (f *Filter) DNS() host.DNS { return f.set.Load().dns }

// Listed gives the DNS block lists that have an address; certain: all have answered.
func (f *Filter) Listed(ctx context.Context, a netip.Addr) (lists []string, certain bool) {
	s := f.blocked.Ask(ctx, a)
	return s.Lists, s.Silent == 0
}

// Run does what goes on beside the mail, until ctx ends.
func (f *Filter) Run(ctx context.Context) error {
	defer f.engines.Close()
	defer f.cells.Close()
	var all errgroup.Group
	all.Go(func() error { f.cells.Try(ctx); return nil })
	for _, run := range []func(context.Context) error{f.notes.Run, f.blocked.Run, f.servers.Run, f.watch, f.study} {
		all.Go(func() error { return run(ctx) })
	}
	return all.Wait()
}

func (s *settings) trusts(a netip.Addr) bool {
	return !a.IsValid() || slices.ContainsFunc(s.trusted, func(p netip.Prefix) bool { return p.Contains(a.Unmap()) })
}

// Connect may refuse a client before it is greeted.
func (f *Filter) Connect(client netip.Addr) error {
	set := f.set.Load()
	if set.trusts(client) {
		return nil
	}
	if set.Connections > 0 && !f.came.Allow(time.Now(), client, perMinute(set.Connections)) {
		return f.refuse("connections", mail.Reply{Code: 421, Status: mail.Status{4, 7, 0}, Text: "too many connections from your address within a minute; try again later"}, "")
	}
	f.blocked.Begin(client)
	return nil
}

// Forged reports whether a field of a stranger's message would be taken for this server's word:
// a summary, which he can only have copied, or what it says of who has sent a message.
func (f *Filter) Forged(field []byte) bool {
	name, _, _ := bytes.Cut(field, []byte{':'})
	return strings.EqualFold(string(bytes.TrimSpace(name)), policy.SummaryField) || f.set.Load().proof.IsForged(field)
}

func perMinute(n int) Rate { return Rate{Burst: n, Per: n, Every: time.Minute} }

// broke tells of a bug in a stage.
func (f *Filter) broke(stage string, p any) {
	f.m.panics.Inc()
	f.deps.Log.Error("panic while filtering a message; please report this bug", "stage", stage, "panic", p, "stack", string(debug.Stack()))
}

// refuse counts a refusal under a word.
func (f *Filter) refuse(reason string, r mail.Reply, why string) error {
	f.m.refused.WithLabelValues(reason).Inc()
	return &policy.Refusal{Reply: r, Reason: reason, Why: why}
}
