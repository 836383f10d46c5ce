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
	CommonProtocol() (int, error)
}

// Deps is what a Desk stands on.
type Deps struct {
	Cluster     Cluster
	ReadBarrier func(context.Context) error // returns when this node knows what the others know; nil: it is alone
	Log         *slog.Logger
	Metrics     *metric.Registry
}

// Enforcer is a node's. Make it with New, then Run it.
type Enforcer struct {
	Deps
	cached       atomic.Pointer[cachedRules]
	matches      *prometheus.CounterVec
	endedHolding prometheus.Gauge

	isLeader  atomic.Bool
	busyItems sync.Map      // by rulebook.ID; see left
	changed   chan struct{} // 1 deep: there may be other rules
	flushWake chan struct{} // 1 deep: there is something in what follows

	mu           sync.Mutex // guards the rest; nothing is waited for while it is held
	rejections   map[rulebook.ID]int64
	pendingHolds map[spool.Item]rulebook.ID // see Stops; at most batch
}

// cachedRules is the book of a RulesVersion.
type cachedRules struct {
	version uint64
	rules   *rulebook.RuleSet
}

// New makes a Desk.
func New(deps Deps) *Enforcer {
	e := &Enforcer{Deps: deps, changed: make(chan struct{}, 1), flushWake: make(chan struct{}, 1), rejections: map[rulebook.ID]int64{}, pendingHolds: map[spool.Item]rulebook.ID{},
		matches: deps.Metrics.CounterVecWithValues("rule_matches_total", "Messages and recipients matched by operator rules on this node, by action. Limit rules also count mail within the limit.", "action",
			string(rulebook.Hold), string(rulebook.Suspend), string(rulebook.Refuse), string(rulebook.Limit)),
		endedHolding: deps.Metrics.Gauge("rules_ended_holding", "Rules that have ended but still have mail on hold, waiting to be released or removed. Counted on the leader.")}
	e.isLeader.Store(deps.ReadBarrier == nil)
	deps.Metrics.GaugeFunc("rules_in_force", "Active operator rules.", func() (n float64) {
		if rs, err := e.ruleSet(); err == nil {
			for _, r := range rs.Rules {
				if r.IsActive(e.Cluster.Now()) {
					n++
				}
			}
		}
		return n
	})
	return e
}

// ruleSet is asked for every message and recipient. It reads rows only after a change.
func (e *Enforcer) ruleSet() (*rulebook.RuleSet, error) {
	version, cached := e.Cluster.RulesVersion(), e.cached.Load()
	if cached != nil && cached.version == version {
		return cached.rules, nil
	}
	reader := e.Cluster.Rulebook()
	lastID, err := reader.LastID()
	if err != nil {
		return nil, err
	}
	rules, _, err := reader.Rules()
	if err != nil {
		return nil, err
	}
	var prev *rulebook.RuleSet
	if cached != nil {
		prev = cached.rules
	}
	rs, err := rulebook.NewRuleSet(rules, prev)
	if err != nil {
		e.Log.Error("ignoring a rule that this version cannot parse; remove the rule and rewrite it", "error", err)
	}
	rs.LastID = lastID
	e.cached.Store(&cachedRules{version, rs})
	return rs, nil
}

// nextHop says where mail goes next. A row that cannot be read leads nowhere.
func (e *Enforcer) nextHop(q spool.QueueName, to mail.Address) string {
	if !q.IsAccount() {
		return string(q.Domain())
	}
	dir := e.Cluster.Directory()
	acct, _ := dir.Account(q.Login())
	domain, _ := dir.Domain(to.Domain())
	if domain != nil && domain.Login != q.Login() {
		domain = nil
	}
	return directory.RouteOf(acct, domain).Host
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
