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
	pageRows   = 100             // owed rows that are read at once
	lookAgain  = time.Minute     // between two looks without a Wake
	pauseFirst = time.Second     // after a failure; doubles
	pauseMax   = 1 * time.Minute // and ends here
)

// Why a notification is given to nobody: labels of the counter.
const (
	waivedRefused = "refused"
	waivedSender  = "sender"
	waivedPoison  = "poison"
	waivedFlood   = "flood"
)

// Config is what an operator can set.
type Config struct {
	Locale    string        `key:"locale" default:"en" doc:"Language of bounces and other delivery status notifications (DSNs) to external senders: en or nl. Customers get the language of their account." reload:"yes"`
	MaxReturn mail.Size     `key:"max_return" default:"50KiB" doc:"Maximum size of a message that is attached in full to a DSN when the sender requested RET=FULL. For larger messages only the headers are attached. If 0, only the headers are ever attached." reload:"yes"`
	From      string        `key:"from" default:"" doc:"From header of DSNs. If empty, Mail Delivery System <MAILER-DAEMON@hostname> is used. The envelope sender is always null." reload:"yes"`
	PerSender int           `key:"per_sender" default:"30" doc:"Maximum number of DSNs per sender per hour, with at most one per message, to limit backscatter to forged senders. Excess DSNs wait for the next hour; this is logged and counted in bsmtpd_bounce_limited_total. If 0, there is no limit, and a DSN is sent for each customer whose server rejects the message." reload:"yes"`
	After     time.Duration `key:"delay_after" default:"4h" doc:"Send one delay warning when outbound mail has been queued this long. It gives the reason and the time at which retries stop. 0 disables delay warnings." reload:"yes"`
	Parallel  int           `key:"parallel" default:"8" doc:"Number of DSNs that are composed and queued concurrently."`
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
	if c.After != 0 && (c.After < time.Minute || c.After > maxDelayAfter) {
		errs = append(errs, fmt.Errorf("delay_after: %s is not allowed; use 1m to 30d, or 0 to disable delay warnings", c.After))
	}
	if c.Parallel < 1 || c.Parallel > 64 {
		errs = append(errs, fmt.Errorf("parallel: %d is not allowed; use 1 to 64", c.Parallel))
	}
	if c.From != "" {
		o := Options{Hostname: "localhost", From: c.From, Boundary: "x"}
		if err := check(&spool.PendingDSN{From: "a@b", To: make([]spool.DSNRecipient, 1)}, &o); err != nil {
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
	Resolve(to mail.Address) (p mailgen.Destination, here bool, err error)
}

// Deps are the parts that a Server stands on.
type Deps struct {
	Hostname string // this server's, a domain name
	Host     host.Host
	Spool    Spool
	Queue    Queue
	Resolver Resolver
	Metrics  *metric.Registry
	Log      *slog.Logger
	Mail     *metric.MailLog
	Advice   func(host string, said mail.Reply) string // what a sender can do about a server's refusal; empty: nothing is known. Nil: likewise
	Follow   bool                                      // there are other nodes: nobody is told anything before Lead(true)

	// Filling says what fills an account that is full; nil: nobody is told.
	Filling func(mail.Login) (spool.UsageBreakdown, error)
}

// Server notifies senders. Wake, Lead and SetConfig may be called at any time; Run
// once. Only the leader works. While leaders change, two may work on the same rows:
// then work is done twice, but senders are told once, for the row is cleared with
// the notification.
type Server struct {
	d     Deps
	m     metrics
	wake  chan struct{}
	leads atomic.Bool

	restraint restraint // Run's

	mu    sync.Mutex // guards the rest; nothing waits under it
	cfg   Config
	rand  *rand.Rand
	known map[spool.DSNKey]bool // rows that were told with another, and are still to be cleared
}

type metrics struct {
	queued  *prometheus.CounterVec
	waived  *prometheus.CounterVec
	limited prometheus.Counter
	retried prometheus.Counter
	panics  prometheus.Counter
	delay   prometheus.Histogram
}

// New makes a Server from a checked Config.
func New(cfg Config, d Deps) *Server {
	s := &Server{d: d, cfg: cfg, wake: make(chan struct{}, 1), known: map[spool.DSNKey]bool{}, rand: d.Host.Rand("bounce"), m: metrics{
		queued: d.Metrics.CounterVec("bounce_queued_total", "DSNs queued, by action: failed, delayed or relayed.", "action"),
		waived: d.Metrics.CounterVec("bounce_waived_total", "DSNs discarded, by cause: refused (the sender's account is over quota or removed), sender (unknown local address), "+
			"poison (could not be composed) or flood (too many pending for the sender).", "cause"),
		limited: d.Metrics.Counter("bounce_limited_total", "Times that a sender reached the hourly bounce.per_sender limit, which delays further DSNs."),
		retried: d.Metrics.Counter("bounce_retried_total", "Failed attempts to queue a DSN. Each is retried."),
		panics:  d.Metrics.Counter("bounce_panics_total", "Panics while composing a DSN. Each indicates a bug and discards the DSN."),
		delay:   d.Metrics.DurationHistogram("bounce_delay_seconds", "Time from a DSN becoming pending until it is queued."),
	}}
	s.leads.Store(!d.Follow)
	return s
}

// Lead says whether this node is the one that notifies. One that becomes it reads
// what is owed at once. It never blocks.
func (s *Server) Lead(on bool) {
	if !s.leads.Swap(on) && on {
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
	pause := pauseFirst
	for ctx.Err() == nil {
		look := lookAgain
		left, young := s.pass(ctx)
		switch {
		case left > 0:
			// At least so long also when woken: new rows do not make an old
			// trouble better.
			if host.Sleep(ctx, pauseFirst) != nil {
				return nil
			}
			look, pause = pause, min(2*pause, pauseMax)
		case young > 0:
			if host.Sleep(ctx, gather) != nil {
				return nil
			}
			continue
		default:
			pause = pauseFirst
		}
		timer := time.NewTimer(look)
		select {
		case <-s.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	return nil
}

// pass goes over everything that is owed once, and returns how many rows it had to leave
// because something failed, and about how many messages there may soon be more (young).
func (s *Server) pass(ctx context.Context) (left, young int) {
	now, limit := mail.At(time.Now()), s.config().PerSender
	s.restraint.begin(now)
	var after spool.DSNKey
	var rest []spool.PendingDSN // of the last page: perhaps not all that is owed about its message
	for ctx.Err() == nil && s.leads.Load() {
		page, err := s.d.Spool.PendingDSNs(after, pageRows)
		if err != nil {
			s.d.Log.Error("cannot read pending DSNs; will retry", "error", err)
			if mail.KindOf(err) == mail.Broken {
				return left, young // only damaged rows are left: somebody has to repair them
			}
			return left + 1, young
		}
		last := len(page) < pageRows
		if !last {
			after = page[len(page)-1].Key
		}
		var letters [][]spool.PendingDSN
		if limit == 0 {
			for i := range page {
				letters = append(letters, page[i:i+1])
			}
		} else {
			letters, rest = byMessage(append(rest, page...), last)
			var some int
			letters, some = s.restrain(ctx, letters, now, limit)
			young += some
		}
		failed, down := s.page(ctx, letters)
		left += failed
		if last || down {
			break
		}
	}
	return left, young
}

// byMessage puts together what is owed about one message: such rows follow each other.
// Unless they are the last there are, those of the last message are given back.
func byMessage(rows []spool.PendingDSN, last bool) (letters [][]spool.PendingDSN, rest []spool.PendingDSN) {
	start := 0
	for i := range rows {
		if i+1 < len(rows) && rows[i+1].Key.ID == rows[i].Key.ID && rows[i+1].From == rows[i].From {
			continue
		}
		if i+1 == len(rows) && !last && i+1-start < spool.MaxRecipients {
			return letters, rows[start:]
		}
		letters = append(letters, rows[start:i+1])
		start = i + 1
	}
	return letters, nil
}

// restrain leaves what is to be told now; young: so many are next looked at in a moment.
func (s *Server) restrain(ctx context.Context, letters [][]spool.PendingDSN, now mail.Time, limit int) (told [][]spool.PendingDSN, young int) {
	for _, rows := range letters {
		switch s.restraint.decide(rows, now, limit) {
		case tell:
			told = append(told, rows)
		case soon:
			young++
		case never:
			for _, o := range rows {
				if err := s.waive(ctx, o, waivedFlood, "hourly DSN limit reached for the sender"); err != nil {
					s.d.Log.Warn("cannot discard delay warning; will retry", "error", err)
				}
			}
		case over:
			s.m.limited.Inc()
			s.d.Log.Warn("hourly DSN limit reached for sender; further DSNs wait for the next hour",
				"sender", string(rows[0].From), "limit", limit, "setting", "bounce.per_sender")
		}
		from := rows[0].From
		for _, k := range s.restraint.drop(from) {
			if err := s.waive(ctx, spool.PendingDSN{Key: k}, waivedFlood, "too many DSNs pending for "+string(from)); err != nil {
				s.d.Log.Warn("cannot discard pending DSN; will retry", "error", err)
			}
		}
	}
	return told, young
}

// page deals with some letters, each of which is one or more rows about one message.
// down: all failed for a reason that lies with the node and not with them.
func (s *Server) page(ctx context.Context, letters [][]spool.PendingDSN) (failed int, down bool) {
	errs := make([]error, len(letters))
	var g errgroup.Group
	g.SetLimit(max(1, s.config().Parallel))
	for i := range letters {
		g.Go(func() error {
			errs[i] = s.notify(ctx, letters[i])
			return nil
		})
	}
	g.Wait()
	var last error
	nodes := 0
	for i, err := range errs {
		if err != nil {
			failed++
			last = err
			s.restraint.failed(&letters[i][0])
			if k := mail.KindOf(err); k == mail.Unavailable || k == mail.LowSpace {
				nodes++
			}
		}
	}
	if failed > 0 && ctx.Err() == nil {
		s.m.retried.Add(float64(failed))
		s.d.Log.Warn("cannot queue some DSNs; will retry", "rows", failed, "error", last)
	}
	return failed, nodes > 0 && nodes == len(letters)
}

// compose opens the original and composes. A panic is an error of this row.
func (s *Server) compose(o spool.PendingDSN, l mailgen.Locale) (n Notice, err error) {
	defer func() {
		if r := recover(); r != nil {
			s.m.panics.Inc()
			s.d.Log.Error("panic while composing DSN; please report this bug", "id", o.Key.ID.String(), "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	opt := s.options(l)
	body, err := s.d.Spool.OpenBody(o.Body)
	if err != nil {
		s.d.Log.Error("cannot read original message; sending DSN without it", "id", o.Key.ID.String(), "error", err)
		return Compose(o, nil, opt)
	}
	defer body.Close()
	n, err = Compose(o, body, opt)
	var unread *OriginalError
	if errors.As(err, &unread) {
		s.d.Log.Error("cannot read original message; sending DSN without it", "id", o.Key.ID.String(), "error", err)
		return Compose(o, nil, opt)
	}
	return n, err
}

func (s *Server) options(l mailgen.Locale) Options {
	cfg := s.config()
	if !l.Valid() {
		l = mailgen.Locale(cfg.Locale)
	}
	return Options{Hostname: s.d.Hostname, From: cfg.From, Locale: l, Now: mail.At(time.Now()),
		Boundary: s.boundary(), MaxReturn: int64(cfg.MaxReturn), Advice: s.d.Advice}
}

// Return composes the notification about mail that was never queued.
func (s *Server) Return(o spool.PendingDSN, original io.Reader) (Notice, error) {
	return Compose(o, original, s.options(""))
}

// boundary cannot be foreseen by whoever wrote the original.
func (s *Server) boundary() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return "dsn" + strconv.FormatUint(s.rand.Uint64(), 36) + strconv.FormatUint(s.rand.Uint64(), 36)
}
