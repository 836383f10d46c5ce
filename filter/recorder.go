package filter

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Limits of what a node keeps until all nodes know it.
const (
	flushInterval   = time.Second      // between two proposals, at least
	maxFlushBackoff = time.Minute      // and at most, while they fail
	proposeTimeout  = 10 * time.Second // for one of them
	maxPending      = 5 * learned.MaxObservations
	maxRcptCounters = 10_000 // networks and domains whose recipients are counted
)

// Recorder is a node's way to what the filter remembers. It answers from the rows that all nodes
// share, together with what this one has observed since; that it proposes once a second, and
// nothing where nothing was observed. What is not proposed is lost with the process: a sender
// comes again, and an address is asked for again.
type Recorder struct {
	state    learned.Reader
	proposer command.Proposer
	now      func() mail.Time
	log      *slog.Logger
	metrics  recorderMetrics
	tokens   tokenCache
	dirty    chan struct{} // 1 deep: there is something to propose

	mu      sync.Mutex // guards page; nobody waits or reads rows while it is held
	pending observations
}

type recorderMetrics struct {
	replicated prometheus.Counter
	failed     prometheus.Counter
	dropped    prometheus.Counter
}

// NewRecorder makes one. rows and now are those of the cluster.
func NewRecorder(state learned.Reader, proposer command.Proposer, now func() mail.Time, log *slog.Logger, r *metric.Registry) *Recorder {
	return &Recorder{state: state, proposer: proposer, now: now, log: log, dirty: make(chan struct{}, 1), pending: newObservations(),
		metrics: recorderMetrics{
			replicated: r.Counter("filter_learned_total", "Filter observations from this node that were replicated to the cluster."),
			failed:     r.Counter("filter_learn_failures_total", "Failed attempts to replicate filter observations. They are retried."),
			dropped:    r.Counter("filter_unnoted_total", "Filter observations dropped because of overload. The affected senders are not delayed."),
		}}
}

// Run proposes what was observed until ctx ends.
func (rec *Recorder) Run(ctx context.Context) error {
	t := time.NewTimer(0)
	defer t.Stop()
	wait := flushInterval
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-rec.dirty:
		}
		t.Reset(wait)
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		if rec.flush(ctx) {
			wait = flushInterval
		} else {
			wait = min(2*wait, maxFlushBackoff)
		}
	}
}

// flush tells one command of what there is; false: it failed, and is told again.
func (rec *Recorder) flush(ctx context.Context) bool {
	rec.mu.Lock()
	c := rec.pending.buildCommand()
	rec.mu.Unlock()
	if c.NumObservations() == 0 {
		return true
	}
	cctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	err := command.Do(cctx, rec.proposer, c)
	if err != nil && mail.KindOf(err) != mail.Invalid { // which it would be every time
		rec.metrics.failed.Inc()
		if ctx.Err() == nil {
			rec.log.Warn("cannot replicate filter observations; will retry", "observations", c.NumObservations(), "error", err)
		}
		rec.wake()
		return false
	}
	if err != nil {
		rec.log.Error("discarding invalid filter observations; please report this bug", "error", err)
	} else {
		rec.metrics.replicated.Add(float64(c.NumObservations()))
	}
	rec.mu.Lock()
	rec.pending.removeCommitted(&c)
	more := rec.pending.isDirty()
	rec.mu.Unlock()
	if more {
		rec.wake()
	}
	return true
}

func (rec *Recorder) wake() {
	select {
	case rec.dirty <- struct{}{}:
	default:
	}
}

// record writes something down; false: there is no room.
func (rec *Recorder) record(write func(*observations)) bool {
	rec.mu.Lock()
	fits := rec.pending.size() < maxPending
	if fits {
		write(&rec.pending)
	}
	rec.mu.Unlock()
	if !fits {
		rec.metrics.dropped.Inc()
	}
	rec.wake()
	return fits
}

// Greylist decides about an attempt to send mail to an account, and remembers it. Whoever cannot
// be remembered passes, for he would be delayed for ever. The provider's own networks, and
// domains that want no greylisting, are the caller's to know.
func (rec *Recorder) Greylist(login mail.Login, sender learned.SenderKey) (learned.GreylistResult, error) {
	g, err := rec.PeekGreylist(login, sender)
	if err != nil || !g.Changed {
		return g, err
	}
	if !g.Pass {
		if s, err := rec.state.Sizes(); err != nil || s.Greylist >= learned.MaxGreylistEntries {
			g.Pass = true
			return g, err
		}
	}
	a := learned.GreylistUpdate{Login: login, Sender: sender, Entry: g.Entry}
	if !rec.record(func(p *observations) { p.greylist[greylistKey{a.Owner(), sender}] = a.Entry }) {
		g.Pass = true
	}
	return g, nil
}

// PeekGreylist is what Greylist would decide. It remembers nothing.
func (rec *Recorder) PeekGreylist(login mail.Login, sender learned.SenderKey) (learned.GreylistResult, error) {
	now := rec.now()
	entry, err := rec.state.GreylistEntry(login, sender, now)
	if err != nil {
		return learned.GreylistResult{}, err
	}
	rec.mu.Lock()
	entry = entry.Merge(rec.pending.greylist[greylistKey{login, sender}]).Merge(rec.pending.greylist[greylistKey{"", sender}])
	rec.mu.Unlock()
	return learned.Greylist(now, entry), nil
}

// Recipient is all that is known of an address at an account's domain.
func (rec *Recorder) Recipient(login mail.Login, to mail.Address) (learned.Recipient, error) {
	now := rec.now()
	r, err := rec.state.Recipient(login, to, now)
	if err != nil {
		return r, err
	}
	rec.mu.Lock()
	result, hasResult := rec.pending.recipients[addressKey{login, to.Domain(), learned.LocalPart(to)}]
	server, hasServer := rec.pending.servers[domainKey{login, to.Domain()}]
	rec.mu.Unlock()
	if hasResult {
		h, _ := r.Verification.Merge(result)
		r.Verification = r.Domain.Effective(now, h)
	}
	if hasServer {
		r.Domain.Server, _ = r.Domain.Server.Merge(server)
	}
	return r, nil
}

// RecordRecipient remembers what a customer's server said of an address, at a push or a call-out: that it
// takes mail for it, or, with its own words, that there is no such user. Nothing else counts.
func (rec *Recorder) RecordRecipient(login mail.Login, to mail.Address, s learned.Status, replyText string) error {
	r, err := rec.Recipient(login, to)
	if err != nil {
		return err
	}
	now := rec.now()
	if h, changed := r.Verification.Merge(learned.Verification{Status: s, Since: now, Last: now, ReplyText: learned.TruncateReply(replyText)}); changed {
		rec.record(func(p *observations) { p.recipients[addressKey{login, to.Domain(), learned.LocalPart(to)}] = h })
	}
	return nil
}

// RecordServer remembers how a customer's server answers questions about its recipients.
func (rec *Recorder) RecordServer(login mail.Login, domain mail.Domain, behavior learned.Behavior, replyText string) error {
	now := rec.now()
	d, err := rec.state.Domain(login, domain, now)
	if err != nil {
		return err
	}
	key := domainKey{login, domain}
	rec.mu.Lock()
	if s, ok := rec.pending.servers[key]; ok {
		d.Server, _ = d.Server.Merge(s)
	}
	rec.mu.Unlock()
	if s, changed := d.Server.Merge(learned.Server{Behavior: behavior, Since: now, Last: now, ReplyText: learned.TruncateReply(replyText)}); changed {
		rec.record(func(p *observations) { p.servers[key] = s })
	}
	return nil
}

// CountRecipient counts a recipient that a client has named, as known or as unknown.
func (rec *Recorder) CountRecipient(client netip.Addr, login mail.Login, domain mail.Domain, known bool) {
	now, dirty := rec.now(), false
	rec.mu.Lock()
	for _, key := range counterKeys(client, login, domain) {
		dirty = rec.pending.count(now, key, known) || dirty
	}
	rec.mu.Unlock()
	if dirty {
		rec.wake()
	}
}

// DetectHarvest reports whether a client's network (by), or all who write to a domain together (at),
// try too many unknown recipients: then only known ones pass, and all others are told "later".
func (rec *Recorder) DetectHarvest(client netip.Addr, login mail.Login, domain mail.Domain) (byNetwork, atDomain bool, err error) {
	now := rec.now()
	networkCounts, err := rec.state.NetworkHarvest(learned.Network(client))
	if err != nil {
		return false, false, err
	}
	domainCounts, err := rec.state.DomainHarvest(login, domain)
	if err != nil {
		return false, false, err
	}
	keys := counterKeys(client, login, domain)
	rec.mu.Lock()
	pendingNetwork, pendingDomain := rec.pending.recentCounts(now, keys[0]), rec.pending.recentCounts(now, keys[1])
	rec.mu.Unlock()
	return networkCounts.Add(now, pendingNetwork.Known, pendingNetwork.Unknown).Exceeds(now, learned.HarvestNetworkThreshold),
		domainCounts.Add(now, pendingDomain.Known, pendingDomain.Unknown).Exceeds(now, learned.HarvestDomainThreshold), nil
}

func counterKeys(client netip.Addr, login mail.Login, domain mail.Domain) [2]counterKey {
	return [2]counterKey{{"", learned.Network(client).String()}, {login, string(domain)}}
}
