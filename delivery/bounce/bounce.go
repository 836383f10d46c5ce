package bounce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	pageSize      = 100             // owed rows that are read at once
	pollInterval  = time.Minute     // between two looks without a Wake
	minRetryDelay = time.Second     // after a failure; doubles
	maxRetryDelay = 1 * time.Minute // and ends here
)

// Why a notification is given to nobody: labels of the counter.
const (
	discardRefused = "refused"
	discardSender  = "sender"
	discardPoison  = "poison"
	discardFlood   = "flood"
)

// Config is what an operator can set.
type Config struct {
	Locale     string        `key:"locale" default:"en" doc:"Language of bounces and other delivery status notifications (DSNs) to external senders: en or nl. Customers get the language of their account." reload:"yes"`
	MaxReturn  mail.Size     `key:"max_return" default:"50KiB" doc:"Maximum size of a message that is attached in full to a DSN when the sender requested RET=FULL. For larger messages only the headers are attached. If 0, only the headers are ever attached." reload:"yes"`
	From       string        `key:"from" default:"" doc:"From header of DSNs. If empty, Mail Delivery System <MAILER-DAEMON@hostname> is used. The envelope sender is always null." reload:"yes"`
	PerSender  int           `key:"per_sender" default:"30" doc:"Maximum number of DSNs per sender per hour, with at most one per message, to limit backscatter to forged senders. Excess DSNs wait for the next hour; this is logged and counted in bsmtpd_bounce_limited_total. If 0, there is no limit, and a DSN is sent for each customer whose server rejects the message." reload:"yes"`
	DelayAfter time.Duration `key:"delay_after" default:"4h" doc:"Send one delay warning when outbound mail has been queued this long. It gives the reason and the time at which retries stop. 0 disables delay warnings." reload:"yes"`
	Parallel   int           `key:"parallel" default:"8" doc:"Number of DSNs that are composed and queued concurrently."`
}

// maxReturnLimit bounds the memory of one notification.
const maxReturnLimit = 10 << 20

const maxDelayAfter = 30 * 24 * time.Hour

// Check reports what is not possible.
func (c Config) Check() error {
	var errs []error
	if !mailgen.Locale(c.Locale).Valid() {
		errs = append(errs, fmt.Errorf("locale: unknown language %q; use en or nl", c.Locale))
	}
	if c.MaxReturn < 0 || c.MaxReturn > maxReturnLimit {
		errs = append(errs, fmt.Errorf("max_return: %s is not allowed; use 0 to %s", c.MaxReturn, mail.Size(maxReturnLimit)))
	}
	if c.PerSender < 0 || c.PerSender > 1e6 {
		errs = append(errs, fmt.Errorf("per_sender: %d is not allowed; use 0 to 1000000", c.PerSender))
	}
	if c.DelayAfter != 0 && (c.DelayAfter < time.Minute || c.DelayAfter > maxDelayAfter) {
		errs = append(errs, fmt.Errorf("delay_after: %s is not allowed; use 1m to 30d, or 0 to disable delay warnings", c.DelayAfter))
	}
	if c.Parallel < 1 || c.Parallel > 64 {
		errs = append(errs, fmt.Errorf("parallel: %d is not allowed; use 1 to 64", c.Parallel))
	}
	if c.From != "" {
		opt := Options{Hostname: "localhost", From: c.From, Boundary: "x"}
		if err := validate(&spool.PendingDSN{From: "a@b", To: make([]spool.DSNRecipient, 1)}, &opt); err != nil {
			errs = append(errs, fmt.Errorf("from: %q is not a valid From header; use a value such as Mail Delivery System <postmaster@example.net>", c.From))
		}
	}
	return errors.Join(errs...)
}

// Spool is what is owed, and the bodies that are kept for it.
type Spool interface {
	PendingDSNs(after spool.DSNKey, limit int) ([]spool.PendingDSN, error)
	OpenBody(id spool.BodyID) (io.ReadCloser, error)
}

var _ Spool = spool.Reader{}

// Queue takes notifications.
type Queue interface {
	// Proposer takes spool.DiscardDSN, which clears a pending DSN without sending it; mail.NotFound as for Enqueue.
	command.Proposer
	// Enqueue with Settles queues the notification and clears the owed row in
	// one command. mail.NotFound: the row is not there any more. An answer
	// with ID 0: the target refused it, and the row still stands.
	Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error)
}

// Resolver knows whose mail is kept here.
type Resolver interface {
	// Resolve says where mail to an address goes. here false: its domain is
	// not one of ours, and it goes to the world. mail.NotFound or mail.Denied:
	// the domain is ours, and the address takes no mail.
	Resolve(to mail.Address) (dest mailgen.Destination, local bool, err error)
}

// Deps are the parts that a Server stands on.
type Deps struct {
	Hostname  string // this server's, a domain name
	Host      host.Host
	Spool     Spool
	Queue     Queue
	Resolver  Resolver
	Metrics   *metric.Registry
	Log       *slog.Logger
	MailLog   *metric.MailLog
	Advice    func(host string, reply mail.Reply) string // what a sender can do about a server's refusal; empty: nothing is known. Nil: likewise
	Clustered bool                                       // there are other nodes: nobody is told anything before Lead(true)

	// Usage says what fills an account that is full; nil: nobody is told.
	Usage func(mail.Login) (spool.UsageBreakdown, error)
}

// Server notifies senders. Wake, Lead and SetConfig may be called at any time; Run
// once. Only the leader works. While leaders change, two may work on the same rows:
// then work is done twice, but senders are told once, for the row is cleared with
// the notification.
type Server struct {
	deps    Deps
	metrics metrics
	wake    chan struct{}
	leader  atomic.Bool

	limiter rateLimiter // Run's

	mu     sync.Mutex // guards the rest; nothing waits under it
	cfg    Config
	rand   *rand.Rand
	merged map[spool.DSNKey]bool // rows that were told with another, and are still to be cleared
}

type metrics struct {
	queued    *prometheus.CounterVec
	discarded *prometheus.CounterVec
	limited   prometheus.Counter
	retried   prometheus.Counter
	panics    prometheus.Counter
	delay     prometheus.Histogram
}

// New makes a Server from a checked Config.
func New(cfg Config, d Deps) *Server {
	s := &Server{deps: d, cfg: cfg, wake: make(chan struct{}, 1), merged: map[spool.DSNKey]bool{}, rand: d.Host.Rand("bounce"), metrics: metrics{
		queued: d.Metrics.CounterVec("bounce_queued_total", "DSNs queued, by action: failed, delayed or relayed.", "action"),
		discarded: d.Metrics.CounterVec("bounce_waived_total", "DSNs discarded, by cause: refused (the sender's account is over quota or removed), sender (unknown local address), "+
			"poison (could not be composed) or flood (too many pending for the sender).", "cause"),
		limited: d.Metrics.Counter("bounce_limited_total", "Times that a sender reached the hourly bounce.per_sender limit, which delays further DSNs."),
		retried: d.Metrics.Counter("bounce_retried_total", "Failed attempts to queue a DSN. Each is retried."),
		panics:  d.Metrics.Counter("bounce_panics_total", "Panics while composing a DSN. Each indicates a bug and discards the DSN."),
		delay:   d.Metrics.DurationHistogram("bounce_delay_seconds", "Time from a DSN becoming pending until it is queued."),
	}}
	s.leader.Store(!d.Clustered)
	return s
}

// SetLeader says whether this node is the one that notifies. One that becomes it reads
// what is owed at once. It never blocks.
func (s *Server) SetLeader(on bool) {
	if !s.leader.Swap(on) && on {
		s.Wake()
	}
}

// SetConfig puts a checked Config in force for the next notification; Parallel
// for the next page.
func (s *Server) SetConfig(cfg Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cfg = cfg
}

func (s *Server) config() Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cfg
}

// Wake says that a notification is owed. It never blocks.
func (s *Server) Wake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run notifies until ctx ends, whose end is no error.
func (s *Server) Run(ctx context.Context) error {
	backoff := minRetryDelay
	for ctx.Err() == nil {
		wait := pollInterval
		unsent, coalescing := s.scan(ctx)
		switch {
		case unsent > 0:
			// At least so long also when woken: new rows do not make an old
			// trouble better.
			if host.Sleep(ctx, minRetryDelay) != nil {
				return nil
			}
			wait, backoff = backoff, min(2*backoff, maxRetryDelay)
		case coalescing > 0:
			if host.Sleep(ctx, coalesceDelay) != nil {
				return nil
			}
			continue
		default:
			backoff = minRetryDelay
		}
		timer := time.NewTimer(wait)
		select {
		case <-s.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	return nil
}

// scan goes over everything that is owed once, and returns how many rows it had to leave
// because something failed, and about how many messages there may soon be more (young).
func (s *Server) scan(ctx context.Context) (unsent, coalescing int) {
	now, limit := mail.At(time.Now()), s.config().PerSender
	s.limiter.beginScan(now)
	var after spool.DSNKey
	var rest []spool.PendingDSN // of the last page: perhaps not all that is owed about its message
	for ctx.Err() == nil && s.leader.Load() {
		page, err := s.deps.Spool.PendingDSNs(after, pageSize)
		if err != nil {
			s.deps.Log.Error("cannot read pending DSNs; will retry", "error", err)
			if mail.KindOf(err) == mail.Broken {
				return unsent, coalescing // only damaged rows are left: somebody has to repair them
			}
			return unsent + 1, coalescing
		}
		lastPage := len(page) < pageSize
		if !lastPage {
			after = page[len(page)-1].Key
		}
		var groups [][]spool.PendingDSN
		if limit == 0 {
			for i := range page {
				groups = append(groups, page[i:i+1])
			}
		} else {
			groups, rest = groupByMessage(append(rest, page...), lastPage)
			var n int
			groups, n = s.applyLimits(ctx, groups, now, limit)
			coalescing += n
		}
		failed, nodeDown := s.notifyAll(ctx, groups)
		unsent += failed
		if lastPage || nodeDown {
			break
		}
	}
	return unsent, coalescing
}

// groupByMessage puts together what is owed about one message: such rows follow each other.
// Unless they are the last there are, those of the last message are given back.
func groupByMessage(dsns []spool.PendingDSN, lastPage bool) (groups [][]spool.PendingDSN, rest []spool.PendingDSN) {
	start := 0
	for i := range dsns {
		if i+1 < len(dsns) && dsns[i+1].Key.ID == dsns[i].Key.ID && dsns[i+1].From == dsns[i].From {
			continue
		}
		if i+1 == len(dsns) && !lastPage && i+1-start < spool.MaxRecipients {
			return groups, dsns[start:]
		}
		groups = append(groups, dsns[start:i+1])
		start = i + 1
	}
	return groups, nil
}

// applyLimits leaves what is to be told now; young: so many are next looked at in a moment.
func (s *Server) applyLimits(ctx context.Context, groups [][]spool.PendingDSN, now mail.Time, limit int) (ready [][]spool.PendingDSN, coalescing int) {
	for _, dsns := range groups {
		switch s.limiter.decide(dsns, now, limit) {
		case decisionSend:
			ready = append(ready, dsns)
		case decisionCoalesce:
			coalescing++
		case decisionDiscard:
			for _, dsn := range dsns {
				if err := s.discard(ctx, dsn, discardFlood, "hourly DSN limit reached for the sender"); err != nil {
					s.deps.Log.Warn("cannot discard delay warning; will retry", "error", err)
				}
			}
		case decisionLimitReached:
			s.metrics.limited.Inc()
			s.deps.Log.Warn("hourly DSN limit reached for sender; further DSNs wait for the next hour",
				"sender", string(dsns[0].From), "limit", limit, "setting", "bounce.per_sender")
		}
		from := dsns[0].From
		for _, k := range s.limiter.evictExcess(from) {
			if err := s.discard(ctx, spool.PendingDSN{Key: k}, discardFlood, "too many DSNs pending for "+string(from)); err != nil {
				s.deps.Log.Warn("cannot discard pending DSN; will retry", "error", err)
			}
		}
	}
	return ready, coalescing
}

// notifyAll deals with some letters, each of which is one or more rows about one message.
// down: all failed for a reason that lies with the node and not with them.
func (s *Server) notifyAll(ctx context.Context, groups [][]spool.PendingDSN) (failed int, nodeDown bool) {
	errs := make([]error, len(groups))
	var g errgroup.Group
	g.SetLimit(max(1, s.config().Parallel))
	for i := range groups {
		g.Go(func() error {
			errs[i] = s.notify(ctx, groups[i])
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
			if k := mail.KindOf(err); k == mail.Unavailable || k == mail.LowSpace {
				nodeErrs++
			}
		}
	}
	if failed > 0 && ctx.Err() == nil {
		s.metrics.retried.Add(float64(failed))
		s.deps.Log.Warn("cannot queue some DSNs; will retry", "rows", failed, "error", lastErr)
	}
	return failed, nodeErrs > 0 && nodeErrs == len(groups)
}

// compose opens the original and composes. A panic is an error of this row.
func (s *Server) compose(dsn spool.PendingDSN, locale mailgen.Locale) (n Notice, err error) {
	defer func() {
		if r := recover(); r != nil {
			s.metrics.panics.Inc()
			s.deps.Log.Error("panic while composing DSN; please report this bug", "id", dsn.Key.ID.String(), "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	opt := s.options(locale)
	body, err := s.deps.Spool.OpenBody(dsn.Body)
	if err != nil {
		s.deps.Log.Error("cannot read original message; sending DSN without it", "id", dsn.Key.ID.String(), "error", err)
		return Compose(dsn, nil, opt)
	}
	defer body.Close()
	n, err = Compose(dsn, body, opt)
	var readErr *OriginalError
	if errors.As(err, &readErr) {
		s.deps.Log.Error("cannot read original message; sending DSN without it", "id", dsn.Key.ID.String(), "error", err)
		return Compose(dsn, nil, opt)
	}
	return n, err
}

func (s *Server) options(locale mailgen.Locale) Options {
	cfg := s.config()
	if !locale.Valid() {
		locale = mailgen.Locale(cfg.Locale)
	}
	return Options{Hostname: s.deps.Hostname, From: cfg.From, Locale: locale, Now: mail.At(time.Now()),
		Boundary: s.newBoundary(), MaxReturn: int64(cfg.MaxReturn), Advice: s.deps.Advice}
}

// ComposeUnqueued composes the notification about mail that was never queued.
func (s *Server) ComposeUnqueued(dsn spool.PendingDSN, original io.Reader) (Notice, error) {
	return Compose(dsn, original, s.options(""))
}

// newBoundary cannot be foreseen by whoever wrote the original.
func (s *Server) newBoundary() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return "dsn" + strconv.FormatUint(s.rand.Uint64(), 36) + strconv.FormatUint(s.rand.Uint64(), 36)
}
