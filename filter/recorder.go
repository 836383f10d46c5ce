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

// Intervals and limits for replicating observations.
const (
	flushInterval   = time.Second // minimum time between proposals
	maxFlushBackoff = time.Minute // maximum time between failing proposals
	proposeTimeout  = 10 * time.Second
	maxPending      = 5 * learned.MaxObservations
	maxRcptCounters = 10_000 // networks and domains whose recipients are counted
)

// Recorder gives a node access to the filter's learned state. Its answers combine the replicated state with this
// node's pending observations, which it proposes at most once a second. Pending observations are lost if the
// process exits, which only causes another greylist retry or callout.
type Recorder struct {
	state    learned.Reader
	proposer command.Proposer
	now      func() mail.Time
	log      *slog.Logger
	metrics  recorderMetrics
	tokens   tokenCache
	dirty    chan struct{} // capacity 1; signaled when there is something to propose

	mu      sync.Mutex // guards pending; never held while blocking or reading the state store
	pending observations
}

type recorderMetrics struct {
	replicated prometheus.Counter
	failed     prometheus.Counter
	dropped    prometheus.Counter
}

// NewRecorder returns a Recorder. state and now must be the cluster's state and clock.
func NewRecorder(state learned.Reader, proposer command.Proposer, now func() mail.Time, log *slog.Logger, r *metric.Registry) *Recorder {
	return &Recorder{state: state, proposer: proposer, now: now, log: log, dirty: make(chan struct{}, 1), pending: newObservations(),
		metrics: recorderMetrics{
			replicated: r.Counter("filter_learned_total", "Filter observations from this node that were replicated to the cluster."),
			failed:     r.Counter("filter_learn_failures_total", "Failed attempts to replicate filter observations. They are retried."),
			dropped:    r.Counter("filter_observations_dropped_total", "Filter observations dropped because of overload. The affected senders are not delayed."),
		}}
}

// Run replicates pending observations until ctx is done.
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

// flush proposes one batch of pending observations. It returns false if the proposal failed and will be retried.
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
	if err != nil && mail.KindOf(err) != mail.Invalid { // an invalid command would fail on every retry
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

// record calls write to add a pending observation. It returns false instead if maxPending has been reached.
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

// Greylist decides whether a sender may deliver to an account, and records the attempt. A sender that cannot be
// recorded passes, because it would otherwise be deferred forever. The caller must exempt trusted networks and
// domains with greylisting disabled.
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

// PeekGreylist is like Greylist, but records nothing.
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

// Recipient returns the verification and list status of an address in an account's domain.
func (rec *Recorder) Recipient(login mail.Login, to mail.Address) (learned.Recipient, error) {
	now := rec.now()
	// The buffer is read first, because a result leaves it only after it has reached the state.
	rec.mu.Lock()
	result, hasResult := rec.pending.recipients[addressKey{login, to.Domain(), learned.LocalPart(to)}]
	server, hasServer := rec.pending.servers[domainKey{login, to.Domain()}]
	rec.mu.Unlock()
	r, err := rec.state.Recipient(login, to, now)
	if err != nil {
		return r, err
	}
	if hasResult {
		h, _ := r.Verification.Merge(result)
		r.Verification = r.Domain.Effective(now, h)
	}
	if hasServer {
		r.Domain.Server, _ = r.Domain.Server.Merge(server)
	}
	return r, nil
}

// RecordRecipient records that a customer's server accepted an address, or rejected it as unknown with replyText,
// during a push or callout. The status Unverified drops the cached result.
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

// RecordServer records how a customer's server responds to recipient verification.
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
	if s, changed := d.Server.Merge(learned.ServerBehavior{Behavior: behavior, Since: now, Last: now, ReplyText: learned.TruncateReply(replyText)}); changed {
		rec.record(func(p *observations) { p.servers[key] = s })
	}
	return nil
}

// CountRecipient counts a client's known or unknown recipient for harvest detection.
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

// CountUnknownAtDomain is like CountRecipient for an unknown recipient, but does not count it against a client.
func (rec *Recorder) CountUnknownAtDomain(login mail.Login, domain mail.Domain) {
	now := rec.now()
	rec.mu.Lock()
	rec.pending.count(now, counterKey{login, string(domain)}, false)
	rec.mu.Unlock()
	rec.wake()
}

// DetectHarvest reports whether too many unknown recipients are being tried by the client's network (byNetwork), or
// by all clients of the domain together (atDomain). If so, only known recipients are accepted, and the rest are
// deferred.
func (rec *Recorder) DetectHarvest(client netip.Addr, login mail.Login, domain mail.Domain) (byNetwork, atDomain bool, err error) {
	now := rec.now()
	networkCounts, err := rec.state.NetworkHarvest(mail.Network(client))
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
	return [2]counterKey{{"", mail.Network(client).String()}, {login, string(domain)}}
}
