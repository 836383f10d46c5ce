package bounce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	netmail "net/mail"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

const (
	pageSize      = 100             // pending DSNs read at a time
	pollInterval  = time.Minute     // time between scans if Wake is not called
	minRetryDelay = time.Second     // initial backoff after a failure; doubles each time
	maxRetryDelay = 1 * time.Minute // maximum backoff
)

// Reasons for discarding a DSN, used as metric labels.
const (
	discardRefused = "refused"
	discardSender  = "sender"
	discardPoison  = "poison"
	discardFlood   = "flood"
	discardForged  = "forged"
)

// Config holds the settings for DSNs.
type Config struct {
	Locale           string        `key:"locale" default:"en" doc:"Language of bounces and other delivery status notifications (DSNs) to external senders: en or nl. Customers get the language of their account." reload:"yes"`
	MaxOriginalSize  mail.Size     `key:"max_original_size" default:"50KiB" range:"0B..10MiB" doc:"Maximum size of a message that is attached in full to a DSN when the sender requested RET=FULL. For larger messages, and in DKIM-signed DSNs, only the headers are attached. If 0, only the headers are ever attached." reload:"yes"`
	From             string        `key:"from" default:"" doc:"From header of DSNs. If empty, Mail Delivery System <MAILER-DAEMON@hostname> is used. The envelope sender is always null." reload:"yes"`
	PerSender        int           `key:"per_sender" default:"30" range:"0..1000000" doc:"Maximum number of DSNs per sender per hour, to limit backscatter to forged senders. Success DSNs are counted separately. Only customers who submit mail from their own address get more than one per message. Excess DSNs wait for the next hour; this is logged and counted in bsmtpd_bounce_limited_total. If 0, there is no limit, and a DSN is sent for each customer whose server rejects the message." reload:"yes"`
	DelayWarningTime time.Duration `key:"delay_warning_time" default:"4h" doc:"Send one delay warning when outbound mail has been queued this long. It gives the reason and the time at which retries stop. 0 disables delay warnings." reload:"yes"`
	Parallel         int           `key:"parallel" default:"8" range:"1..64" doc:"Number of DSNs that are composed and queued concurrently."`
}

const maxDelayAfter = 30 * 24 * time.Hour

// Check returns all errors in the settings that have no range.
func (c Config) Check() error {
	var errs []error
	if !mailgen.Locale(c.Locale).Valid() {
		errs = append(errs, fmt.Errorf("locale: unknown language %q; use en or nl", c.Locale))
	}
	isOutOfRange := c.DelayWarningTime < time.Minute || c.DelayWarningTime > maxDelayAfter
	if c.DelayWarningTime != 0 && isOutOfRange {
		errs = append(errs, fmt.Errorf("delay_warning_time: %s is not allowed; use 1m to 30d, or 0 to disable delay warnings", c.DelayWarningTime))
	}
	if c.From != "" {
		_, err := netmail.ParseAddress(c.From)
		if err != nil || strings.ContainsAny(c.From, "\r\n") || len(c.From) > mailgen.MaxLineBytes/2 {
			errs = append(errs, fmt.Errorf("from: %q is not a valid From header; use a value such as Mail Delivery System <postmaster@example.net>", c.From))
		}
	}
	return errors.Join(errs...)
}

// Spool reads the pending DSNs and the original messages that are retained for them.
type Spool interface {
	PendingDSNs(after spool.DSNKey, limit int) ([]spool.PendingDSN, error)
	OpenBody(id spool.BodyID) (io.ReadCloser, error)
}

var _ Spool = spool.Reader{}

// Queue commits the commands that send or discard DSNs.
type Queue interface {
	// Proposer commits spool.DiscardDSN, which clears a pending DSN without sending it. It returns mail.NotFound if
	// the DSN is no longer pending.
	command.Proposer
	// Enqueue queues a DSN and, in the same command, clears the pending record named by m.SettlesDSN. It returns
	// mail.NotFound if that record no longer exists. A result with ID 0 means that the target queue refused the
	// DSN, which is then still pending.
	Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error)
}

// Resolver finds the queues for a DSN's recipient. forward.Forwarder implements it.
type Resolver interface {
	// Resolve returns where mail for an address goes. A *policy.Rejection means that it is an invalid SRS address.
	Resolve(to mail.Address) (recipient.Result, error)
}

// Deps are the dependencies of a Server.
type Deps struct {
	Hostname string // this server's hostname; must be a valid domain name
	Host     host.Host
	Spool    Spool
	Queue    Queue
	Resolver Resolver
	Metrics  *metric.Registry
	Log      *slog.Logger
	MailLog  *metric.MailLog
	// Advice returns advice for the sender about a server's rejection, or "" if there is none. It may be nil.
	Advice    func(host string, reply mail.Reply) string
	Clustered bool // if set, no DSN is sent before SetLeader(true)

	// Admit returns an error while Queue defers all mail. Pending DSNs are then left alone.
	Admit func() error

	RemoteBodies RemoteBodies

	// Usage returns what occupies an account's quota, for inclusion in over-quota bounces.
	Usage func(mail.Login) (spool.UsageBreakdown, error)

	// LoginRetired reports whether an account with this login was ever removed. It is needed only for accounts
	// that have moved here.
	LoginRetired func(mail.Login) (bool, error)

	// FormerMailbox is directory.Reader.FormerMailbox.
	FormerMailbox func(sender mail.Address, current directory.Destination, sent mail.Time) (m *directory.Account, found bool, err error)

	// ReportHolder (see relay.Reader) and LoginAddress (see directory.Reader) locate the mailbox for a returned message.
	ReportHolder func(mail.ForwardSource, mail.FailedCopy) (*directory.Account, mail.ForwardSource, error)
	LoginAddress func(mail.Login) mail.Address

	// PartnerCanRead is notice.Router.PartnerCanRead.
	PartnerCanRead func(mail.Address) bool

	// IsSenderForged is filter.Filter.IsSenderForged.
	IsSenderForged func(ctx context.Context, from mail.Address, arrived mail.Time, body io.Reader) bool
	Protocol       func() (int, error) // returns the protocol version that the cluster may use

	// FollowsMX is outbound.Checker.FollowsMX.
	FollowsMX func(ctx context.Context, sender mail.Login, res *recipient.Result) bool

	// Sign returns the DKIM-Signature headers for a DSN, or "" if there is no key.
	Sign func(ctx context.Context, msg []byte) string
}

// Service composes and queues the spool's pending DSNs. Call Run once; Wake, SetLeader and SetConfig may be called
// at any time.
//
// Only the leader sends DSNs. During a leader change, two nodes may process the same record. The sender still gets
// only one DSN, because the command that queues it also clears the record.
type Service struct {
	Deps
	metrics metrics
	wake    chan struct{}
	leader  atomic.Bool

	limiter rateLimiter // used only by Run
	checks  senderChecks
	cfg     atomic.Pointer[Config]
	merged  sync.Map // its keys are the spool.DSNKey that were sent as part of another DSN but are not yet cleared

	mu   sync.Mutex // guards the following fields; never held while blocking
	rand *rand.Rand

	contactedAt map[mail.Login]mail.Time // when an account's contact last got a report about returned mail
}

type metrics struct {
	queued    *prometheus.CounterVec
	discarded *prometheus.CounterVec
	limited   prometheus.Counter
	retried   prometheus.Counter
	panics    prometheus.Counter
	delay     prometheus.Histogram
}

// New returns a Server. cfg must have passed Check.
func New(cfg Config, d Deps) *Service {
	s := &Service{Deps: d, wake: make(chan struct{}, 1), rand: d.Host.Rand("bounce"), metrics: metrics{
		queued: d.Metrics.CounterVec("bounce_queued_total", "DSNs queued, by action: failed, delayed, relayed or delivered.", "action"),
		discarded: d.Metrics.CounterVec("bounce_discarded_total", "DSNs discarded, by cause: refused (the sender's account is over quota or removed), sender (unknown local address), "+
			"poison (could not be composed), flood (too many pending for the sender) or forged (the sender fails SPF).", "cause"),
		limited: d.Metrics.Counter("bounce_limited_total", "Times that a sender reached the hourly bounce.per_sender limit, which delays further DSNs."),
		retried: d.Metrics.Counter("bounce_retried_total", "Failed attempts to queue a DSN. Each is retried."),
		panics:  d.Metrics.Counter("bounce_panics_total", "Panics while composing a DSN. Each indicates a bug and discards the DSN."),
		delay:   d.Metrics.DurationHistogram("bounce_delay_seconds", "Time from a DSN becoming pending until it is queued."),
	}}
	s.contactedAt = map[mail.Login]mail.Time{}
	s.SetConfig(cfg)
	s.leader.Store(!d.Clustered)
	return s
}

// SetLeader sets whether this node sends DSNs. A new leader scans the pending DSNs immediately. SetLeader never
// blocks.
func (s *Service) SetLeader(on bool) {
	if !s.leader.Swap(on) && on {
		s.Wake()
	}
}

// SetConfig changes the settings, starting with the next DSN. Parallel takes effect with the next page. cfg must
// have passed Check.
func (s *Service) SetConfig(cfg Config) { s.cfg.Store(&cfg) }

// Config returns the current settings.
func (s *Service) Config() Config { return *s.cfg.Load() }

// Wake signals that a DSN is pending. It never blocks.
func (s *Service) Wake() { concurrent.Signal(s.wake) }

// Run sends DSNs until ctx is done, and then returns nil.
func (s *Service) Run(ctx context.Context) error {
	defer s.checks.goroutines.Wait()
	backoff := minRetryDelay
	for ctx.Err() == nil { // also ends the loop after an interrupted Sleep
		if s.Admit() != nil { // a scan would apply the rate limit without sending anything
			host.Sleep(ctx, minRetryDelay)
			continue
		}
		wait := pollInterval
		unsent, coalescing := s.scan(ctx)
		switch {
		case unsent > 0:
			// Wait at least this long even if Wake is called, because new pending DSNs do not fix the earlier
			// failure.
			host.Sleep(ctx, minRetryDelay)
			wait, backoff = backoff, min(2*backoff, maxRetryDelay)
		case coalescing > 0:
			host.Sleep(ctx, coalesceDelay)
			continue
		default:
			backoff = minRetryDelay
		}
		select {
		case <-s.wake:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return nil
}

// scan processes all pending DSNs once. unsent is the number that failed and must be retried. coalescing is the
// number of messages whose DSN is briefly delayed in case more recipients fail.
func (s *Service) scan(ctx context.Context) (unsent, coalescing int) {
	now, limit := mail.At(time.Now()), s.Config().PerSender
	s.limiter.beginScan(now)
	s.checks.beginScan()
	originals := originalLoader{bodies: s.RemoteBodies}
	var after spool.DSNKey
	var rest []spool.PendingDSN // the last message's records, which may continue on the next page
	for ctx.Err() == nil && s.leader.Load() {
		page, err := s.Spool.PendingDSNs(after, pageSize)
		if err != nil {
			s.Log.Error("cannot read pending DSNs; will retry", "error", err)
			if mail.KindOf(err) == mail.Broken {
				return unsent, coalescing // only damaged records remain, so retrying sooner does not help
			}
			return unsent + 1, coalescing
		}
		lastPage := len(page) < pageSize
		if !lastPage {
			after = page[len(page)-1].Key
		}
		reports, page := splitReports(page)
		var groups []group
		if limit == 0 {
			groups = slices.Collect(slices.Chunk(group(page), 1))
		} else {
			groups, rest = groupByMessage(append(rest, page...), lastPage)
		}
		groups, n := s.checkSenders(ctx, groups, &originals)
		unsent += n
		if limit > 0 {
			groups, n = s.applyLimits(ctx, groups, now, limit)
			coalescing += n
		}
		groups = append(groups, reports...)
		failed, nodeDown := s.notifyAll(ctx, groups, originals.load(ctx, groups))
		unsent += failed
		if lastPage || nodeDown {
			break
		}
	}
	return unsent, coalescing
}

// groupByMessage groups pending DSNs by messageKey; the records of a message and its copies are adjacent. Unless
// lastPage is set, those of the final message may be incomplete and are returned in rest.
func groupByMessage(dsns []spool.PendingDSN, lastPage bool) (groups []group, rest []spool.PendingDSN) {
	end := len(dsns)
	for !lastPage && end > 0 && dsns[end-1].Body == dsns[len(dsns)-1].Body {
		end--
	}
	if len(dsns)-end >= spool.MaxRecipients {
		end = len(dsns)
	}
	index := map[messageKey]int{}
	for _, dsn := range dsns[:end] {
		key := keyOf(&dsn)
		if _, found := index[key]; !found {
			index[key] = len(groups)
			groups = append(groups, nil)
		}
		groups[index[key]] = append(groups[index[key]], dsn)
	}
	return groups, dsns[end:]
}

// applyLimits applies the rate limit and returns the groups to send now. coalescing is the number of groups that
// must be checked again after coalesceDelay.
func (s *Service) applyLimits(ctx context.Context, groups []group, now mail.Time, limit int) (ready []group, coalescing int) {
	discard := func(keys []spool.DSNKey, reason string) {
		for _, key := range keys {
			if err := s.discard(ctx, key, discardFlood, reason); err != nil {
				s.Log.Warn("cannot discard pending DSN; will retry", "error", err)
			}
		}
	}
	for _, dsns := range groups {
		switch s.limiter.decide(dsns, now, limit) {
		case decisionSend:
			ready = append(ready, dsns)
		case decisionCoalesce:
			coalescing++
		case decisionDiscard:
			discard(dsns.recordKeys(), "hourly DSN limit reached for the sender")
		case decisionLimitReached:
			s.metrics.limited.Inc()
			s.Log.Warn("hourly DSN limit reached for sender; further DSNs wait for the next hour",
				"sender", string(dsns[0].From), "limit", limit, "setting", "bounce.per_sender")
		}
		discard(s.limiter.evictExcess(dsns.key().sender), "too many DSNs pending for "+string(dsns[0].From))
	}
	return ready, coalescing
}

// notifyAll concurrently sends one DSN for each group of records and returns the number of failures. It skips the
// groups that already have an error in errs. nodeDown means that all of them failed because the node is unavailable or
// low on disk space.
func (s *Service) notifyAll(ctx context.Context, groups []group, errs []error) (failed int, nodeDown bool) {
	var g errgroup.Group
	g.SetLimit(max(1, s.Config().Parallel))
	for i := range groups {
		g.Go(func() error {
			if errs[i] == nil {
				errs[i] = s.notify(ctx, groups[i])
			}
			return nil
		})
	}
	g.Wait()
	var lastErr error
	nodeErrs := 0
	for i, err := range errs {
		if err != nil {
			failed++
			lastErr = err
			s.limiter.refund(&groups[i][0])
			if k := mail.KindOf(err); k == mail.Unavailable && !body.IsRemoteError(err) || k == mail.LowSpace {
				nodeErrs++
			}
		}
	}
	if failed > 0 && ctx.Err() == nil {
		s.metrics.retried.Add(float64(failed))
		s.Log.Warn("cannot queue some DSNs; will retry", "rows", failed, "error", lastErr)
	}
	return failed, nodeErrs > 0 && nodeErrs == len(groups)
}

// compose composes a DSN, omitting the original message if it is unreadable, unless the DSN must wait for the object
// store. A panic is returned as an error for this DSN.
func (s *Service) compose(dsn spool.PendingDSN, locale mailgen.Locale) (n Notice, err error) {
	defer func() {
		if r := recover(); r != nil {
			s.logPanic("composing DSN", dsn.Key.ID, r)
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	opt := s.options(locale)
	original, err := s.Spool.OpenBody(dsn.Body)
	if err == nil {
		defer original.Close()
		n, err = Compose(dsn, original, opt)
		if !errors.Is(err, errOriginal) || mustWait(&dsn, err) {
			return n, err
		}
	}
	s.Log.Error("cannot read original message; sending DSN without it", "id", dsn.Key.ID.String(), "error", err)
	return Compose(dsn, nil, opt)
}

func (s *Service) logPanic(activity string, id mail.ID, value any) {
	s.metrics.panics.Inc()
	s.Log.Error("panic while "+activity+"; please report this bug", "id", id.String(), "panic", value, "stack", string(debug.Stack()))
}

func (s *Service) options(locale mailgen.Locale) Options {
	cfg := s.Config()
	if !locale.Valid() {
		locale = mailgen.Locale(cfg.Locale)
	}
	return Options{Hostname: s.Hostname, From: cfg.From, Locale: locale, Now: mail.At(time.Now()),
		Boundary: s.newBoundary(), MaxReturn: int64(cfg.MaxOriginalSize), Advice: s.Advice}
}

// ComposeUnqueued composes a DSN for a message that was never queued.
func (s *Service) ComposeUnqueued(dsn spool.PendingDSN, original io.Reader) (Notice, error) {
	return Compose(dsn, original, s.options(""))
}

// newBoundary returns a random MIME boundary that the author of the original message cannot predict.
func (s *Service) newBoundary() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return "dsn" + strconv.FormatUint(s.rand.Uint64(), 36) + strconv.FormatUint(s.rand.Uint64(), 36)
}
