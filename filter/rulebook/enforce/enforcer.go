// Package enforce applies operator rules to mail. Its main type, Enforcer, checks mail on arrival and before
// delivery, applies new rules to queued mail, releases suspended mail when its rule ends, and performs dry runs.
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

// Cluster reads the replicated state and commits commands. cluster.Node implements it.
type Cluster interface {
	command.Proposer
	Rulebook() rulebook.Reader
	RulesVersion() uint64
	Directory() directory.Reader
	History() history.Reader
	Spool() spool.Reader
	Now() mail.Time
}

// Deps are the dependencies of an Enforcer.
type Deps struct {
	Cluster     Cluster
	ReadBarrier func(context.Context) error // waits until this node has caught up with the cluster; nil on a single node
	Log         *slog.Logger
	Metrics     *metric.Registry
}

// Enforcer applies operator rules on one node. Create it with New and then call Run.
type Enforcer struct {
	Deps
	cached       atomic.Pointer[cachedRules]
	matches      *prometheus.CounterVec
	endedHolding prometheus.Gauge

	isLeader  atomic.Bool
	busyItems sync.Map      // rulebook.ID to []spool.Item; see remainingItems
	changed   chan struct{} // capacity 1; signals that the rules may have changed
	flushWake chan struct{} // capacity 1; signals new entries in rejections or pendingHolds

	mu           sync.Mutex // guards the following fields; never held while blocking
	rejections   map[rulebook.ID]int64
	pendingHolds map[spool.Item]rulebook.ID // see BlocksDelivery; at most maxBatch entries
}

// cachedRules is the compiled rule set for one value of Cluster.RulesVersion.
type cachedRules struct {
	version uint64
	rules   *rulebook.RuleSet
}

// New returns an Enforcer and registers its metrics.
func New(deps Deps) *Enforcer {
	e := &Enforcer{Deps: deps, changed: make(chan struct{}, 1), flushWake: make(chan struct{}, 1), rejections: map[rulebook.ID]int64{}, pendingHolds: map[spool.Item]rulebook.ID{},
		matches: deps.Metrics.CounterVecWithValues("rule_matches_total", "Messages and recipients matched by operator rules on this node, by action. Limit rules also count mail within the limit.", "action",
			string(rulebook.Hold), string(rulebook.Suspend), string(rulebook.Refuse), string(rulebook.Limit)),
		endedHolding: deps.Metrics.Gauge("rules_ended_holding", "Rules that have ended but still have mail on hold, waiting to be released or removed. Counted on the leader.")}
	e.isLeader.Store(deps.ReadBarrier == nil)
	deps.Metrics.GaugeFunc("rules_active", "Active operator rules.", func() (n float64) {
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

// ruleSet returns the compiled rules. It is called for every message and recipient, so it reads the state store
// only after the rules have changed.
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

// withOwners returns msg with the owners of its accounts. An unreadable record has no owner.
func (e *Enforcer) withOwners(msg rulebook.Mail) rulebook.Mail {
	ownerOf := func(login mail.Login) mail.Login {
		if login != "" {
			if customer, _ := e.Cluster.Directory().Customer(login); customer != login {
				return customer
			}
		}
		return ""
	}
	msg.ToOwner, msg.FromOwner = ownerOf(msg.ToAccount), ownerOf(msg.FromAccount)
	return msg
}

// nextHop returns the route's host for an account queue, or the domain for an outbound queue. Unreadable directory
// records are treated as missing.
func (e *Enforcer) nextHop(q spool.QueueName, to mail.Address) string {
	if !q.IsAccount() {
		return string(q.Domain())
	}
	dir := e.Cluster.Directory()
	if d, _ := dir.Lookup(to); d.Route != nil && d.Account.Login == q.Login() {
		return d.Route.Route.Host
	}
	acct, _ := dir.Account(q.Login())
	dest, _ := dir.Lookup(to)
	domain := dest.Domain.Via(dest.Route)
	if domain != nil && domain.Login != q.Login() {
		domain = nil
	}
	return directory.RouteOf(acct, domain).Host
}
