package diagnose

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/filtering"
	"bsmtpd/api/nodes"
	"bsmtpd/api/queues"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// OverviewHandler serves the health checks and queue statistics of the cluster. Call Init before use, and Close
// afterward.
type OverviewHandler struct {
	Node       Node
	Metrics    *metric.Registry
	DataDir    string
	NodeName   string // this node's name
	Version    string
	NotReady   func() []string
	IsDiskFull func() bool
	Warnings   func() wire.Warnings
	Affected   func(wire.Topic) []wire.Affected // may be nil
	Admit      func() error
	Disk       func() (Disk, error) // may be nil
	Flow       FlowFunc             // may be nil
	Cluster    Cluster
	Setup      func() Setup // nil disables the checks of the provider's own setup
	DNS        host.DNS

	UnmatchedLogins UnmatchedLoginsFunc
	DeliveryStop    DeliveryStopFunc

	Addresses  *topology.Addresses
	Rulebook   *filtering.RuleHandler
	Search     *queues.Search
	Summarizer *queues.Summarizer

	caches   overviewCaches
	dnsCheck *backgroundCheck
}

// RegisterOverview adds the overview endpoints to the API.
func (h *OverviewHandler) RegisterOverview(a huma.API) {
	stale := endpoint.NewGroup(a, "status").WithFreshness(endpoint.AllowStale)
	stale.WithReadScope().Handle("GET", "/overview", "overview",
		"Get a system overview: problems and advice, queued mail by reason, traffic and nodes", h.overview)
	stale.WithReadScope().Handle("GET", "/overview/traffic", "get-traffic", "Count incoming and outgoing messages by minute or hour", h.getTraffic)
	stale.WithReadScope().Handle("GET", "/overview/topics/{topic}", "get-topic-report",
		"Get the failed health checks of one topic, and what they affect", h.getTopicReport)
}

// overviewCaches holds the cached statistics of an OverviewHandler.
type overviewCaches struct {
	queues, senders, clients *statsCache[*queueStats]
	system                   *statsCache[*systemStats]
}

// Init creates the caches of queue statistics. Counting starts with the first request.
func (h *OverviewHandler) Init() {
	h.caches = overviewCaches{newStatsCache(h.CountQueues, restAfterScan), newStatsCache(h.CountSenders, restAfterScan),
		newStatsCache(h.countClients, restAfterScan), newStatsCache(h.collectSystemStats, restAfterQuery)}
	h.dnsCheck = &backgroundCheck{run: h.verifyProviderDNS}
}

// Close stops the background scans and waits for them to finish. The state store may be closed afterward.
func (h *OverviewHandler) Close() {
	h.caches.queues.close()
	h.caches.senders.close()
	h.caches.clients.close()
	h.caches.system.close()
	h.dnsCheck.close()
}

// systemStats holds the overview data other than queue statistics.
type systemStats struct {
	cluster   wire.Cluster
	lastSweep mail.Time
	gauges    gauges
	disk      Disk // this node's disk
	trash     wire.Waiting
	unmatched []wire.UnmatchedLogin
}

// collectSystemStats gathers the systemStats. It queries all nodes, so it is slow if one does not respond.
func (h *OverviewHandler) collectSystemStats(stop <-chan struct{}) (out *systemStats, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	done := make(chan struct{})
	defer close(done)
	wg.Go(func() {
		select {
		case <-stop:
			cancel()
		case <-done:
		}
	})
	out = &systemStats{}
	out.cluster, err = h.Cluster.State(ctx)
	if errors.Is(err, nodes.ErrStandalone) {
		out.cluster, err = h.standaloneCluster(), nil
	}
	if err != nil {
		return nil, err
	}
	rd := h.Node.Spool()
	if out.lastSweep, err = rd.LastSweep(); err != nil {
		return nil, err
	}
	out.gauges, out.unmatched = h.readGauges(), h.UnmatchedLogins.get(ctx)
	if h.Disk != nil {
		if out.disk, err = h.Disk(); err != nil {
			out.disk = Disk{}
		}
	}
	if out.isLowOnDisk(h) {
		out.trash, err = h.measureTrash(stop)
	}
	return out, err
}

// standaloneCluster describes a standalone server as a cluster with one member.
func (h *OverviewHandler) standaloneCluster() wire.Cluster {
	m := wire.ClusterMember{Node: h.NodeName, Role: wire.RoleLeader, Reachable: true, DiskFree: -1, Version: h.Version, Reasons: h.NotReady()}
	m.Ready = len(m.Reasons) == 0
	return wire.Cluster{Node: h.NodeName, Leader: h.NodeName, Members: []wire.ClusterMember{m}}
}

func (h *OverviewHandler) overview(ctx context.Context, in *struct {
	Quick bool `query:"quick" doc:"do not wait until a large queue has been counted by age; see ages_pending"`
}) (*endpoint.Response[wire.Overview], error) {
	getStats := h.caches.queues.get
	if in.Quick {
		getStats = h.quickQueueStats
	}
	c, err := h.checkHealth(ctx, getStats)
	if err != nil {
		return nil, err
	}
	stats, system := c.queues, c.system
	out := wire.Overview{At: stats.at, Waiting: stats.Total, Boxed: stats.mailboxes.Messages, Kept: stats.quarantined, Reasons: stats.reasons, Leader: system.cluster.Leader, Members: system.cluster.Members, Flow: h.flowToWire()}
	out.UnmatchedLogins, out.Recovery, out.Checks = system.unmatched, c.setup.Recovery, c.findings
	out.Rollback = system.cluster.Rollback
	out.AgesPending = stats.isOutline
	if out.Reasons == nil {
		out.Reasons = []wire.Reason{}
	}
	return endpoint.Respond(out), nil
}

// checkHealth runs all checks, and sorts the findings by severity.
func (h *OverviewHandler) checkHealth(ctx context.Context, getStats func(context.Context) (*queueStats, error)) (c *healthChecker, err error) {
	c = &healthChecker{h: h, nodesByWarning: map[string][]string{}}
	if c.queues, err = getStats(ctx); err != nil {
		return nil, err
	}
	if c.system, err = h.caches.system.get(ctx); err != nil {
		return nil, err
	}
	if c.now = h.Node.Now(); h.Setup != nil {
		c.setup = h.Setup()
	}
	if c.suspensions, err = h.Node.Spool().Suspensions(); err != nil { // not cached, so that ending a suspension shows immediately
		return nil, err
	}
	if c.rules, _, err = h.Rulebook.AllRules(""); err != nil {
		return nil, err
	}
	slices.SortStableFunc(c.run(), func(x, y wire.Finding) int { return cmp.Compare(severity(y.Verdict), severity(x.Verdict)) })
	return c, nil
}

func (h *OverviewHandler) getTopicReport(ctx context.Context, in *struct {
	Topic  string `path:"topic" doc:"the topic of a finding in the overview"`
	Offset int    `query:"offset" minimum:"0" doc:"number of affected items to skip"`
	Limit  int    `query:"limit" minimum:"1" maximum:"1000" default:"50" doc:"maximum number of affected items"`
}) (*endpoint.Response[wire.TopicReport], error) {
	c, err := h.checkHealth(ctx, h.quickQueueStats)
	if err != nil {
		return nil, err
	}
	topic := wire.Topic(in.Topic)
	affected := c.affected[topic]
	if h.Affected != nil {
		affected = append(affected, h.Affected(topic)...)
	}
	out := wire.TopicReport{Findings: slices.DeleteFunc(c.findings, func(f wire.Finding) bool { return f.Topic != topic }), Total: len(affected)}
	affected = affected[min(in.Offset, len(affected)):]
	out.Affected = affected[:min(in.Limit, len(affected))]
	return endpoint.Respond(out), nil
}

func severity(v wire.Verdict) int {
	return slices.Index([]wire.Verdict{wire.OK, wire.Warn, wire.Bad}, v)
}

// flowToWire returns the number of incoming and outgoing messages per minute.
func (h *OverviewHandler) flowToWire() wire.Flow {
	out := wire.Flow{In: []int64{}, Out: []int64{}}
	if h.Flow == nil {
		return out
	}
	from, _, minutes := h.Flow(mail.At(time.Now()), 24*time.Hour)
	out.From = from.Std()
	for _, m := range minutes {
		out.In, out.Out = append(out.In, m.In), append(out.Out, m.Out)
		out.Kept += m.Quarantined
		out.Refused += m.Rejected
	}
	return out
}

// FlowFunc returns the traffic in each step of the period that ends now, and the time at which the counts begin.
type FlowFunc func(now mail.Time, period time.Duration) (from mail.Time, step time.Duration, counts []spool.Flow)

func (h *OverviewHandler) getTraffic(_ context.Context, in *struct {
	Hours int `query:"hours" minimum:"1" maximum:"720" default:"24" doc:"length of the period"`
}) (*endpoint.Response[wire.FlowSeries], error) {
	out := wire.FlowSeries{In: []int64{}, Out: []int64{}}
	if h.Flow != nil {
		from, step, counts := h.Flow(mail.At(time.Now()), time.Duration(in.Hours)*time.Hour)
		out.From, out.StepMinutes = from.Std(), int(step/time.Minute)
		for _, c := range counts {
			out.In, out.Out, out.Rejected = append(out.In, c.In), append(out.Out, c.Out), out.Rejected+c.Rejected
		}
	}
	return endpoint.Respond(out), nil
}
