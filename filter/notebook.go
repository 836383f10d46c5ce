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
	gather      = time.Second      // between two proposals, at least
	maxGather   = time.Minute      // and at most, while they fail
	learnWait   = 10 * time.Second // for one of them
	maxPage     = 5 * learned.MaxNotes
	maxPageHost = 10_000 // networks and domains whose recipients are counted
)

// Notebook is a node's way to what the filter remembers. It answers from the rows that all nodes
// share, together with what this one has observed since; that it proposes once a second, and
// nothing where nothing was observed. What is not proposed is lost with the process: a sender
// comes again, and an address is asked for again.
type Notebook struct {
	rows    learned.Reader
	to      command.Proposer
	now     func() mail.Time
	log     *slog.Logger
	metrics noteMetrics
	library library
	fresh   chan struct{} // 1 deep: there is something to propose

	mu   sync.Mutex // guards page; nobody waits or reads rows while it is held
	page page
}

type noteMetrics struct {
	learned prometheus.Counter
	failed  prometheus.Counter
	lost    prometheus.Counter
}

// NewNotebook makes one. rows and now are those of the cluster.
func NewNotebook(rows learned.Reader, to command.Proposer, now func() mail.Time, log *slog.Logger, r *metric.Registry) *Notebook {
	return &Notebook{rows: rows, to: to, now: now, log: log, fresh: make(chan struct{}, 1), page: newPage(),
		metrics: noteMetrics{
			learned: r.Counter("filter_learned_total", "Filter observations from this node that were replicated to the cluster."),
			failed:  r.Counter("filter_learn_failures_total", "Failed attempts to replicate filter observations. They are retried."),
			lost:    r.Counter("filter_unnoted_total", "Filter observations dropped because of overload. The affected senders are not delayed."),
		}}
}

// Run proposes what was observed until ctx ends.
func (n *Notebook) Run(ctx context.Context) error {
	t := time.NewTimer(0)
	defer t.Stop()
	wait := gather
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.fresh:
		}
		t.Reset(wait)
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		if n.propose(ctx) {
			wait = gather
		} else {
			wait = min(2*wait, maxGather)
		}
	}
}

// propose tells one command of what there is; false: it failed, and is told again.
func (n *Notebook) propose(ctx context.Context) bool {
	n.mu.Lock()
	c := n.page.learn()
	n.mu.Unlock()
	if c.Notes() == 0 {
		return true
	}
	cctx, cancel := context.WithTimeout(ctx, learnWait)
	defer cancel()
	err := command.Do(cctx, n.to, c)
	if err != nil && mail.KindOf(err) != mail.Invalid { // which it would be every time
		n.metrics.failed.Inc()
		if ctx.Err() == nil {
			n.log.Warn("cannot replicate filter observations; will retry", "observations", c.Notes(), "error", err)
		}
		n.wake()
		return false
	}
	if err != nil {
		n.log.Error("discarding invalid filter observations; please report this bug", "error", err)
	} else {
		n.metrics.learned.Add(float64(c.Notes()))
	}
	n.mu.Lock()
	n.page.learned(&c)
	more := n.page.news()
	n.mu.Unlock()
	if more {
		n.wake()
	}
	return true
}

func (n *Notebook) wake() {
	select {
	case n.fresh <- struct{}{}:
	default:
	}
}

// note writes something down; false: there is no room.
func (n *Notebook) note(write func(*page)) bool {
	n.mu.Lock()
	room := n.page.size() < maxPage
	if room {
		write(&n.page)
	}
	n.mu.Unlock()
	if !room {
		n.metrics.lost.Inc()
	}
	n.wake()
	return room
}

// Greylist decides about an attempt to send mail to an account, and remembers it. Whoever cannot
// be remembered passes, for he would be delayed for ever. The provider's own networks, and
// domains that want no greylisting, are the caller's to know.
func (n *Notebook) Greylist(login mail.Login, who learned.Who) (learned.Greeting, error) {
	g, err := n.Greets(login, who)
	if err != nil || !g.News {
		return g, err
	}
	if !g.Pass {
		if s, err := n.rows.Sizes(); err != nil || s.Met >= learned.MaxMet {
			g.Pass = true
			return g, err
		}
	}
	a := learned.Attempt{Login: login, Who: who, Met: g.Met}
	if !n.note(func(p *page) { p.met[attemptKey{a.For(), who}] = a.Met }) {
		g.Pass = true
	}
	return g, nil
}

// Greets is what Greylist would decide. It remembers nothing.
func (n *Notebook) Greets(login mail.Login, who learned.Who) (learned.Greeting, error) {
	now := n.now()
	met, err := n.rows.Met(login, who, now)
	if err != nil {
		return learned.Greeting{}, err
	}
	n.mu.Lock()
	met = met.With(n.page.met[attemptKey{login, who}]).With(n.page.met[attemptKey{"", who}])
	n.mu.Unlock()
	return learned.Greylist(now, met), nil
}

// Recipient is all that is known of an address at an account's domain.
func (n *Notebook) Recipient(login mail.Login, to mail.Address) (learned.Recipient, error) {
	now := n.now()
	r, err := n.rows.Recipient(login, to, now)
	if err != nil {
		return r, err
	}
	n.mu.Lock()
	heard, asked := n.page.heard[addressKey{login, to.Domain(), learned.Local(to)}]
	server, shown := n.page.shown[domainKey{login, to.Domain()}]
	n.mu.Unlock()
	if asked {
		h, _ := r.Heard.With(heard)
		r.Heard = r.Domain.Counts(now, h)
	}
	if shown {
		r.Domain.Server, _ = r.Domain.Server.With(server)
	}
	return r, nil
}

// Heard remembers what a customer's server said of an address, at a push or a call-out: that it
// takes mail for it, or, with its own words, that there is no such user. Nothing else counts.
func (n *Notebook) Heard(login mail.Login, to mail.Address, s learned.Standing, words string) error {
	r, err := n.Recipient(login, to)
	if err != nil {
		return err
	}
	now := n.now()
	if h, news := r.Heard.With(learned.Heard{Standing: s, Since: now, Last: now, Words: learned.Cut(words)}); news {
		n.note(func(p *page) { p.heard[addressKey{login, to.Domain(), learned.Local(to)}] = h })
	}
	return nil
}

// Shown remembers how a customer's server answers questions about its recipients.
func (n *Notebook) Shown(login mail.Login, domain mail.Domain, habit learned.Habit, words string) error {
	now := n.now()
	d, err := n.rows.Domain(login, domain, now)
	if err != nil {
		return err
	}
	key := domainKey{login, domain}
	n.mu.Lock()
	if s, ok := n.page.shown[key]; ok {
		d.Server, _ = d.Server.With(s)
	}
	n.mu.Unlock()
	if s, news := d.Server.With(learned.Server{Habit: habit, Since: now, Last: now, Words: learned.Cut(words)}); news {
		n.note(func(p *page) { p.shown[key] = s })
	}
	return nil
}

// Tried counts a recipient that a client has named, as known or as unknown.
func (n *Notebook) Tried(client netip.Addr, login mail.Login, domain mail.Domain, known bool) {
	now, fresh := n.now(), false
	n.mu.Lock()
	for _, key := range triedKeys(client, login, domain) {
		fresh = n.page.count(now, key, known) || fresh
	}
	n.mu.Unlock()
	if fresh {
		n.wake()
	}
}

// Harvests reports whether a client's network (by), or all who write to a domain together (at),
// try too many unknown recipients: then only known ones pass, and all others are told "later".
func (n *Notebook) Harvests(client netip.Addr, login mail.Login, domain mail.Domain) (by, at bool, err error) {
	now := n.now()
	network, err := n.rows.TriedBy(learned.Network(client))
	if err != nil {
		return false, false, err
	}
	all, err := n.rows.TriedAt(login, domain)
	if err != nil {
		return false, false, err
	}
	keys := triedKeys(client, login, domain)
	n.mu.Lock()
	ours, theirs := n.page.since(now, keys[0]), n.page.since(now, keys[1])
	n.mu.Unlock()
	return network.With(now, ours.Known, ours.Unknown).TooMany(now, learned.HarvestNetwork),
		all.With(now, theirs.Known, theirs.Unknown).TooMany(now, learned.HarvestDomain), nil
}

func triedKeys(client netip.Addr, login mail.Login, domain mail.Domain) [2]triedKey {
	return [2]triedKey{{"", learned.Network(client).String()}, {login, string(domain)}}
}
