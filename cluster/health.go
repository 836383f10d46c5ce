package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/consensus/health"
	"bsmtpd/cluster/members/link"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// The nodes exchange health reports every minHealthInterval or healthElectionTimeouts times Options.ElectionTimeout,
// whichever is longer. They do not poll SelfStatus, which reads the state store and queries every component: a slow
// response would count as a network fault.
const (
	minHealthInterval      = 2 * time.Second
	healthElectionTimeouts = 2

	handoverTimeout = 10 * time.Second
	maxFaultRunes   = 500 // of a text from Options.DeliveryFaults

	linkProbeIntervals = 2 // the timeout of a link probe, in intervals between reports
)

// healthLoop polls the peers and acts on the verdict; see package health.
func (n *Node) healthLoop() {
	interval := max(minHealthInterval, healthElectionTimeouts*n.opts.ElectionTimeout)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	measuredAt := time.Now()
	for {
		select {
		case <-n.stop:
			return
		case <-ticker.C:
		}
		elapsed := max(interval, time.Since(measuredAt))
		measuredAt = time.Now()
		n.linkTraffic.Store(int64(float64(n.link.TakeTraffic()) / elapsed.Seconds()))
		previous := n.health.Verdict()
		poll := n.pollHealth(interval, previous.ProbeDisk)
		verdict := n.health.Judge(time.Now(), poll)
		n.publishFaults(previous.Faults, verdict.Faults)
		if verdict.ProbeLinks != nil {
			n.wg.Go(func() { n.probeLinks(verdict.ProbeLinks, linkProbeIntervals*interval) })
		}
		if verdict.HandOverTo != "" {
			n.handOver(verdict.HandOverTo)
		}
	}
}

// pollHealth exchanges reports with all peers. With probeDisk, it also makes every node write a log entry.
func (n *Node) pollHealth(timeout time.Duration, probeDisk bool) health.Poll {
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	p := health.Poll{Node: n.opts.Node, Report: n.healthReport()}
	if !n.IsRemoved() {
		p.Peers = n.PeerNames()
	}
	var wg sync.WaitGroup
	if probeDisk {
		wg.Go(func() { n.Barrier(ctx) }) // after an error, a later poll probes again
	}
	for _, peer := range p.Peers {
		wg.Go(func() {
			var report health.Report
			start := time.Now()
			err := rpc.Call(ctx, n.Client(), http.MethodPost, peer, pathHealth, p.Report, &report, maxResponseBytes)
			if err == nil {
				n.health.RecordReport(time.Now(), peer, report)
			}
			// A leader of release 1.0.0 lacks the RPC, and its followers must stay ready during a rolling upgrade.
			if err == nil || mail.KindOf(err) == mail.NotFound {
				n.health.RecordPoll(peer, time.Since(start))
			}
		})
	}
	wg.Wait()
	p.Leader, p.Term = n.leaderAndTerm()
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			p.Voters = append(p.Voters, string(s.ID))
		}
	}
	return p
}

// serveHealth answers a peer's poll. The request has the peer's report, which this node may be unable to fetch.
func (n *Node) serveHealth(w http.ResponseWriter, r *http.Request) {
	var report health.Report
	if !rpc.ReadRequest(w, r, &report, maxResponseBytes) {
		return
	}
	peer, _ := link.PeerOf(r)
	n.health.RecordReport(time.Now(), peer.Node, report)
	rpc.Respond(w, n.healthReport())
}

// probeLinks exchanges the same amount of data with each of the peers, over the connections that carry commands.
func (n *Node) probeLinks(peers []string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	durations := make([]time.Duration, len(peers))
	errs := concurrent.Map(len(peers), func(i int) error {
		start := time.Now()
		body, err := rpc.Open(ctx, n.Client(), http.MethodPost, peers[i], pathLinkProbe, bytes.NewReader(make([]byte, health.ProbeBytes)))
		if err != nil {
			return err
		}
		defer body.Close()
		_, err = io.CopyN(io.Discard, body, health.ProbeBytes)
		durations[i] = time.Since(start)
		return err
	})
	times := map[string]time.Duration{}
	for i, peer := range peers {
		times[peer] = timeout
		if errs[i] == nil {
			times[peer] = durations[i]
		}
	}
	n.log.Debug("probed the links to the other nodes", "times", times)
	n.health.RecordProbe(times)
}

// serveLinkProbe returns the body of the request.
func serveLinkProbe(w http.ResponseWriter, r *http.Request) {
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, health.ProbeBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Write(data) // the peer notices a failure
}

// healthReport returns this node's report. Eligibility is not readiness, because no follower of an unreachable leader
// is ready. Nodes that fail to elect a leader become ineligible, so that a degraded node stands for election again.
func (n *Node) healthReport() health.Report {
	leaving := n.isLeaving() || n.opts.Learner
	_, damage := n.damageWarning()
	broken := n.Failed() != nil || damage == wire.WarningSelfRepair || n.isDiskStalled()
	behind := n.isMissingEntries() || n.CatchUpProgress() != nil || n.LeaderlessReason() != ""
	r := health.Report{Eligible: !leaving && !broken && !behind, Applied: n.progress().applied, Delivery: map[string]string{}}
	r.Traffic = n.linkTraffic.Load()
	if n.opts.PauseReason != nil {
		r.Paused = n.opts.PauseReason()
	}
	if n.opts.DeliveryFaults != nil {
		for node, text := range n.opts.DeliveryFaults() { //deterministic: fills a map
			r.Delivery[node] = fmt.Sprintf("%.*s", maxFaultRunes, text)
		}
	}
	return n.health.Complete(time.Now(), r)
}

// handOver tries to transfer leadership for up to handoverTimeout. Raft allows each attempt only one election timeout,
// which a slow leader can miss.
func (n *leaderState) handOver(to string) {
	n.log.Warn("this node is degraded and is transferring leadership", "to", to)
	ctx, cancel := context.WithTimeout(n.ctx, handoverTimeout)
	defer cancel()
	for {
		err := n.TransferLeadership(ctx, to)
		if err == nil || n.raft.State() != raft.Leader {
			return
		}
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			n.log.Info("the leadership transfer was not confirmed; retrying if this node remains the leader", "error", err)
		}
		if host.Sleep(ctx, resignRetry) != nil {
			return
		}
	}
}

// publishFaults logs the faults that have begun or ended, and updates their metric.
func (n *leaderState) publishFaults(previous, current map[health.Fault]string) {
	for f, text := range current { //deterministic: each has its own series
		if _, known := previous[f]; !known {
			n.log.Warn("a node is degraded", "node", f.Node, "fault", f.Kind, "reason", text)
			n.metrics.degraded.WithLabelValues(f.Node, string(f.Kind)).Set(1)
		}
	}
	for f := range previous { //deterministic: each has its own series
		if _, lasts := current[f]; !lasts {
			n.log.Info("a node is no longer reported as degraded", "node", f.Node, "fault", f.Kind)
			n.metrics.degraded.DeleteLabelValues(f.Node, string(f.Kind))
		}
	}
}

// faultWarnings returns a warning for each fault of any member.
func (n *leaderState) faultWarnings() (out wire.Warnings) {
	for f, text := range n.health.Verdict().Faults { //deterministic: sorted below
		if f.Kind == health.Delivery {
			text += `; check its uplink, firewall and DNS resolver, and run "bsmtpd delivery check DOMAIN" on it`
		}
		detail := wire.WarningDetail{Cause: wire.WarningDegraded, Node: f.Node, Reason: text}
		out.AddDetailed(wire.TopicDegraded, fmt.Sprintf("%s is degraded: %s", f.Node, text), detail)
	}
	slices.SortFunc(out, func(a, b wire.Warning) int { return strings.Compare(a.Text, b.Text) })
	return out
}

// DeliveryFault returns why a node cannot connect to the mail servers that other nodes reach, or "".
func (n *leaderState) DeliveryFault(node string) string {
	return n.health.Verdict().Faults[health.Fault{Node: node, Kind: health.Delivery}]
}

// PausedLeader describes the current leader if its last report says that it is paused. Otherwise the result is zero.
func (n *leaderState) PausedLeader() health.PausedLeader {
	if paused := n.health.Verdict().PausedLeader; paused.Node == n.Leader() {
		return paused
	}
	return health.PausedLeader{}
}

// isCutOff reports whether this node cannot commit commands because its link to the leader works in only one direction.
func (n *leaderState) isCutOff() bool {
	v := n.health.Verdict()
	if v.CutOffTerm != 0 && v.CutOffTerm == n.raft.CurrentTerm() {
		return true
	}
	return n.isUnreachable() && n.Leader() == ""
}

// isUnreachable reports whether most nodes cannot connect to this node's cluster port.
func (n *leaderState) isUnreachable() bool {
	return n.health.Verdict().Faults[health.Fault{Node: n.opts.Node, Kind: health.Unreachable}] != ""
}
