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
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// OverviewHandler serves the health checks and queue statistics of the cluster. Call Init before use, and Close
// afterward.
type OverviewHandler struct {
	Node     Node
	Metrics  *metric.Registry
	DataDir  string
	Name     string // this node's name
	Version  string
	NotReady func() []string
	Warnings func() []string
	Admit    func() error
	Disk     func() (Disk, error)                                       // may be nil
	Flow     func(now mail.Time) (from mail.Time, minutes []spool.Flow) // may be nil
	Cluster  Cluster

	Rulebook   *filtering.RuleHandler
	Search     *queues.Search
	Summarizer *queues.Summarizer

	counts counts
}

// RegisterOverview adds the overview endpoints to the API.
func (h *OverviewHandler) RegisterOverview(a huma.API) {
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("GET", "/overview", "status", "overview", "Get a system overview: problems and advice, queued mail by reason, traffic and nodes", endpoint.ScopeRead)), h.overview)
}

// counts are figures that are kept ready.
type counts struct {
	queues, senders, clients *keeper[*waiting]
	around                   *keeper[*around]
}

// Init creates the caches of queue statistics. Counting starts with the first request.
func (h *OverviewHandler) Init() {
	h.counts = counts{newKeeper(h.CountWaiting), newKeeper(h.CountSenders), newKeeper(h.countClients), newKeeper(h.countAround)}
}

// Close returns when nothing is counted any more: the rows may be closed then.
func (h *OverviewHandler) Close() {
	h.counts.queues.end()
	h.counts.senders.end()
	h.counts.clients.end()
	h.counts.around.end()
}

// around is what the nodes and the rows tell beside the queues.
type around struct {
	cluster wire.Cluster
	sweep   mail.Time
	gauges  gauges
	disk    Disk // of this node
	trash   wire.Waiting
}

// countAround asks all nodes, which takes a while where one does not answer.
func (h *OverviewHandler) countAround(stop <-chan struct{}) (out *around, err error) {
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
	out = &around{}
	out.cluster, err = h.Cluster.State(ctx)
	if errors.Is(err, nodes.ErrStandalone) {
		out.cluster, err = h.alone(), nil
	}
	if err != nil {
		return nil, err
	}
	rd := h.Node.Spool()
	if out.sweep, err = rd.LastSweep(); err != nil {
		return nil, err
	}
	out.gauges = h.gauges()
	if h.Disk != nil {
		if out.disk, err = h.Disk(); err != nil {
			out.disk = Disk{}
		}
	}
	if out.short(h) {
		out.trash, err = h.weighTrash(stop)
	}
	return out, err
}

// alone is the cluster of a node that is none.
func (h *OverviewHandler) alone() wire.Cluster {
	m := wire.ClusterMember{Node: h.Name, Role: wire.RoleLeader, Reachable: true, DiskFree: -1, Version: h.Version, Reasons: h.NotReady()}
	m.Ready = len(m.Reasons) == 0
	return wire.Cluster{Node: h.Name, Leader: h.Name, Members: []wire.ClusterMember{m}}
}

func (h *OverviewHandler) overview(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Overview], error) {
	w, err := h.counts.queues.get(ctx)
	if err != nil {
		return nil, err
	}
	a, err := h.counts.around.get(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.Overview{At: w.at, Waiting: w.Total, Boxed: w.stored.Messages, Kept: w.kept, Reasons: w.reasons, Leader: a.cluster.Leader, Members: a.cluster.Members, Flow: h.flow()}
	if out.Reasons == nil {
		out.Reasons = []wire.Reason{}
	}
	l := look{h: h, waiting: w, around: a, now: h.Node.Now(), warn: map[string][]string{}}
	if l.suspensions, err = h.Node.Spool().Suspensions(); err != nil { // read now: who lifts one looks at once
		return nil, err
	}
	if l.rulebook, _, err = h.Rulebook.AllRules(""); err != nil {
		return nil, err
	}
	out.Checks = l.all()
	slices.SortStableFunc(out.Checks, func(x, y wire.Finding) int { return cmp.Compare(badness(y.Verdict), badness(x.Verdict)) })
	return &endpoint.Response[wire.Overview]{Body: out}, nil
}

func badness(v wire.Verdict) int {
	return slices.Index([]wire.Verdict{wire.OK, wire.Warn, wire.Bad}, v)
}

// flow is how much mail came and went here.
func (h *OverviewHandler) flow() wire.Flow {
	out := wire.Flow{In: []int64{}, Out: []int64{}}
	if h.Flow == nil {
		return out
	}
	from, minutes := h.Flow(mail.At(time.Now()))
	out.From = from.Std()
	for _, m := range minutes {
		out.In, out.Out = append(out.In, m.In), append(out.Out, m.Out)
		out.Kept += m.Quarantined
		out.Refused += m.Rejected
	}
	return out
}
