// Package recorder brings refused attempts from all SMTP sessions of a node into the history.
//
// An attempt stands there at once. In a flood the first of each kind do, and the rest are
// counted: a kind is an account, a verdict, a reason and the client's network.
package recorder

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Bounds of what is gathered.
const (
	apart      = time.Second      // between two notes
	together   = time.Minute      // a count is written down after so long
	maxSingles = 50               // attempts in one note that are written down one by one
	maxAlike   = 10               // and of them those of one kind
	maxBytes   = 128 << 10        // and their words together
	maxKinds   = 1000             // counts at a time; what is of other kinds is counted by its verdict alone
	maxSums    = 200              // counts in one note
	patience   = 20 * time.Second // with one note
)

// Book takes notes; cluster.Node does.
type Book interface {
	Note(context.Context, history.Note) error
}

// Gatherer gathers.
type Gatherer struct {
	book Book
	log  *slog.Logger
	wake chan struct{} // 1 deep: there is something

	mu      sync.Mutex // guards what follows; nothing is waited for while it is held
	singles []single
	bytes   int
	alike   map[kind]int // of singles
	sums    map[kind]*sum
}

type single struct {
	history.Attempt
	at time.Time
}

// kind is what attempts that are counted together have in common. Its zero Login, reason and
// network stand for several, too.
type kind struct {
	login   mail.Login
	sent    bool
	verdict history.Verdict
	reason  string
	network string
}

type sum struct {
	of          history.Attempt
	first, last time.Time
	times       int64
}

// New makes a gatherer, which gathers before it runs, too.
func New(book Book, log *slog.Logger) *Gatherer {
	return &Gatherer{book: book, log: log, wake: make(chan struct{}, 1), alike: map[kind]int{}, sums: map[kind]*sum{}}
}

// Refused takes an attempt that was refused now. It never waits.
func (g *Gatherer) Refused(a history.Attempt) {
	now := time.Now()
	if len(a.To) > history.MaxNamed {
		a.To = a.To[:history.MaxNamed]
	}
	k, bits := kindOf(&a)
	size := len(a.From) + len(a.Helo) + len(a.Reason) + len(a.Reply)
	for _, to := range a.To {
		size += len(to)
	}
	g.mu.Lock()
	if len(g.singles) < maxSingles && g.alike[k] < maxAlike && g.bytes+size <= maxBytes && g.sums[k] == nil {
		g.singles, g.bytes = append(g.singles, single{a, now}), g.bytes+size
		g.alike[k]++
	} else {
		g.count(k, bits, &a, now)
	}
	g.mu.Unlock()
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// Bits of a client's network.
const (
	bits4 = 24
	bits6 = 64
)

func kindOf(a *history.Attempt) (k kind, bits int) {
	k = kind{login: a.Login, sent: a.Sent, verdict: a.Verdict, reason: a.Reason}
	bits = bits6
	if a.Client.Unmap().Is4() {
		bits = bits4
	}
	if net, err := a.Client.Unmap().Prefix(bits); err == nil {
		k.network = net.String()
	}
	return k, bits
}

// count adds an attempt to those of its kind.
func (g *Gatherer) count(k kind, bits int, a *history.Attempt, now time.Time) {
	s := g.sums[k]
	if s == nil && len(g.sums) >= maxKinds {
		k = kind{verdict: a.Verdict, reason: "various reasons"}
		s = g.sums[k]
	}
	if s == nil {
		s = &sum{of: history.Attempt{Login: k.login, Sent: k.sent, Verdict: k.verdict, Reason: k.reason}, first: now}
		if net, err := a.Client.Unmap().Prefix(bits); err == nil && k.network != "" {
			s.of.Client, s.of.Bits = net.Addr(), uint8(bits)
		}
		g.sums[k] = s
	}
	s.times, s.last = s.times+1, now
}

// take gives what is to be written down now: the attempts, and the counts that are old
// enough, or all. next is when there is more; the zero time: when somebody is refused.
func (g *Gatherer) take(now time.Time, all bool) (out []single, next time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for k, s := range g.sums { // order does not matter: they are told apart by their times
		due := s.first.Add(together)
		if (all || !due.After(now)) && len(out) < maxSums {
			s.of.Times, s.of.Over = s.times, s.last.Sub(s.first).Microseconds()
			out = append(out, single{s.of, s.last})
			delete(g.sums, k)
		} else if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	out = append(out, g.singles...)
	g.singles, g.bytes = nil, 0
	clear(g.alike)
	return out, next
}

// Run writes down what was gathered until ctx ends, and then the rest. A first attempt is
// written at once; those that come while a note is on its way, or soon after it, share the next.
func (g *Gatherer) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			g.rest(ctx)
			return nil
		case <-g.wake:
		case <-timer.C:
		}
		began := time.Now()
		some, next := g.take(began, false)
		if len(some) > 0 {
			g.write(ctx, some)
		}
		if !next.IsZero() {
			timer.Reset(max(apart, time.Until(next)))
		}
		if len(some) == 0 {
			continue
		}
		select {
		case <-time.After(time.Until(began.Add(apart))):
		case <-ctx.Done():
		}
	}
}

// rest writes down what is left when the node ends.
func (g *Gatherer) rest(ctx context.Context) {
	for {
		some, _ := g.take(time.Now(), true)
		if len(some) == 0 || !g.write(context.WithoutCancel(ctx), some) {
			return
		}
	}
}

// write brings attempts into the log. What fails may be there all the same, and is not
// written again: a hole in the history is better than a count that is too high.
func (g *Gatherer) write(ctx context.Context, some []single) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	now := time.Now()
	n := history.Note{Attempts: make([]history.Attempt, len(some))}
	for i, s := range some {
		s.Ago = max(0, now.Sub(s.at).Microseconds())
		n.Attempts[i] = s.Attempt
	}
	err := g.book.Note(ctx, n)
	if err != nil && !errors.Is(err, mail.ErrEnding) {
		g.log.Warn("rejected attempts may be missing from the history", "attempts", len(some), "error", err)
	}
	return err == nil
}
