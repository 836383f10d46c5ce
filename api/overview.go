package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerOverview(a huma.API) {
	register(a, needs(anyRows, call("GET", "/overview", "status", "overview", "Get a system overview: problems and advice, queued mail by reason, traffic and nodes", ScopeRead)), s.overview)
}

// counts are figures that are kept ready.
type counts struct {
	queues, senders, clients *keeper[*waiting]
	around                   *keeper[*around]
}

// end returns when nothing is counted any more: the rows may be closed then.
func (c *counts) end() {
	c.queues.end()
	c.senders.end()
	c.clients.end()
	c.around.end()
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
func (s *Server) countAround(stop <-chan struct{}) (out *around, err error) {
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
	out.cluster, err = s.deps.Cluster.State(ctx)
	if errors.Is(err, errAlone) {
		out.cluster, err = s.alone(), nil
	}
	if err != nil {
		return nil, err
	}
	rd := s.deps.Node.Spool()
	if out.sweep, err = rd.LastSweep(); err != nil {
		return nil, err
	}
	out.gauges = s.gauges()
	if s.deps.Disk != nil {
		if out.disk, err = s.deps.Disk(); err != nil {
			out.disk = Disk{}
		}
	}
	if out.short(s) {
		out.trash, err = s.weighTrash(stop)
	}
	return out, err
}

// alone is the cluster of a node that is none.
func (s *Server) alone() wire.Cluster {
	m := wire.ClusterMember{Node: s.deps.Name, Role: RoleLeader, Reachable: true, DiskFree: -1, Version: s.deps.Version, Reasons: s.deps.NotReady()}
	m.Ready = len(m.Reasons) == 0
	return wire.Cluster{Node: s.deps.Name, Leader: s.deps.Name, Members: []wire.ClusterMember{m}}
}

func (s *Server) overview(ctx context.Context, _ *struct{}) (*body[wire.Overview], error) {
	w, err := s.counts.queues.get(ctx)
	if err != nil {
		return nil, err
	}
	a, err := s.counts.around.get(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.Overview{At: w.at, Waiting: w.total, Boxed: w.stored.Messages, Kept: w.kept, Reasons: w.reasons, Leader: a.cluster.Leader, Members: a.cluster.Members, Flow: s.flow()}
	if out.Reasons == nil {
		out.Reasons = []wire.Reason{}
	}
	l := look{s: s, waiting: w, around: a, now: s.deps.Node.Now(), warn: map[string][]string{}}
	if l.suspensions, err = s.deps.Node.Spool().Suspensions(); err != nil { // read now: who lifts one looks at once
		return nil, err
	}
	if l.rulebook, _, err = s.allRules(""); err != nil {
		return nil, err
	}
	out.Checks = l.all()
	slices.SortStableFunc(out.Checks, func(x, y wire.Finding) int { return cmp.Compare(badness(y.Verdict), badness(x.Verdict)) })
	return &body[wire.Overview]{out}, nil
}

func badness(v wire.Verdict) int {
	return slices.Index([]wire.Verdict{wire.OK, wire.Warn, wire.Bad}, v)
}

// flow is how much mail came and went here.
func (s *Server) flow() wire.Flow {
	out := wire.Flow{In: []int64{}, Out: []int64{}}
	if s.deps.Flow == nil {
		return out
	}
	from, minutes := s.deps.Flow(mail.At(time.Now()))
	out.From = from.Std()
	for _, m := range minutes {
		out.In, out.Out = append(out.In, m.In), append(out.Out, m.Out)
		out.Kept += m.Kept
		out.Refused += m.Refused
	}
	return out
}
