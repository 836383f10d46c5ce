// Package enforce does what operators' rules say: it answers for mail that comes and goes, keeps what was queued
// before a rule, lets suspended mail go after it, and tells what a rule would have matched.
package enforce

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Cluster has the rows, and takes the commands; cluster.Node does.
type Cluster interface {
	command.Proposer
	Rulebook() rulebook.Reader
	RulesVersion() uint64
	Directory() directory.Reader
	History() history.Reader
	Spool() spool.Reader
	Now() mail.Time
	Speaks() (int, error)
}

// Deps is what a Desk stands on.
type Deps struct {
	Cluster Cluster
	Fresh   func(context.Context) error // returns when this node knows what the others know; nil: it is alone
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Desk is a node's. Make it with New, then Run it.
type Desk struct {
	Deps
	opened  atomic.Pointer[opened]
	matches *prometheus.CounterVec
	ended   prometheus.Gauge

	leads   atomic.Bool
	busy    sync.Map      // by rulebook.ID; see left
	changed chan struct{} // 1 deep: there may be other rules
	noted   chan struct{} // 1 deep: there is something in what follows

	mu       sync.Mutex // guards the rest; nothing is waited for while it is held
	refusals map[rulebook.ID]int64
	strays   map[spool.Item]rulebook.ID // see Stops; at most batch
}

// opened is the book of a RulesVersion.
type opened struct {
	version uint64
	book    *rulebook.Book
}

// New makes a Desk.
func New(deps Deps) *Desk {
	d := &Desk{Deps: deps, changed: make(chan struct{}, 1), noted: make(chan struct{}, 1), refusals: map[rulebook.ID]int64{}, strays: map[spool.Item]rulebook.ID{},
		matches: deps.Metrics.CounterVecWithValues("rule_matches_total", "Messages and recipients matched by operator rules on this node, by action. Limit rules also count mail within the limit.", "action",
			string(rulebook.Hold), string(rulebook.Suspend), string(rulebook.Refuse), string(rulebook.Limit)),
		ended: deps.Metrics.Gauge("rules_ended_holding", "Rules that have ended but still have mail on hold, waiting to be released or removed. Counted on the leader.")}
	d.leads.Store(deps.Fresh == nil)
	deps.Metrics.GaugeFunc("rules_in_force", "Active operator rules.", func() (n float64) {
		if b, err := d.book(); err == nil {
			for _, r := range b.Rules {
				if r.InForce(d.Cluster.Now()) {
					n++
				}
			}
		}
		return n
	})
	return d
}

// book is asked for every message and recipient. It reads rows only after a change.
func (d *Desk) book() (*rulebook.Book, error) {
	version, was := d.Cluster.RulesVersion(), d.opened.Load()
	if was != nil && was.version == version {
		return was.book, nil
	}
	rules := d.Cluster.Rulebook()
	newest, err := rules.Newest()
	if err != nil {
		return nil, err
	}
	all, _, err := rules.Rules()
	if err != nil {
		return nil, err
	}
	var before *rulebook.Book
	if was != nil {
		before = was.book
	}
	b, err := rulebook.Open(all, before)
	if err != nil {
		d.Log.Error("ignoring a rule that this version cannot parse; remove the rule and rewrite it", "error", err)
	}
	b.Newest = newest
	d.opened.Store(&opened{version, b})
	return b, nil
}

// hop says where mail goes next. A row that cannot be read leads nowhere.
func (d *Desk) hop(q spool.QueueName, to mail.Address) string {
	if !q.IsAccount() {
		return string(q.Domain())
	}
	dir := d.Cluster.Directory()
	a, _ := dir.Account(q.Login())
	domain, _ := dir.Domain(to.Domain())
	if domain != nil && domain.Login != q.Login() {
		domain = nil
	}
	return directory.RouteOf(a, domain).Host
}

func hint(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
