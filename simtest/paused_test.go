package simtest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// wantDeliveryStop checks what the node's status, dashboard and explanation of jansen say about stopped deliveries.
// They must contain all of want, or report no stop if want is empty.
func (n *Node) wantDeliveryStop(want ...string) {
	n.w.t.Helper()
	n.w.must("diagnose on "+n.name, n.callAPI(func(ctx context.Context, c *client.Client) error {
		status, err := c.Status(ctx)
		if err != nil {
			return err
		}
		explanation, err := c.Explain(ctx, "jansen", false, false)
		if err != nil {
			return err
		}
		for _, text := range []string{strings.Join(status.Warnings, "\n"), explanation.Summary} {
			lacks := func(s string) bool { return !strings.Contains(text, s) }
			isStopped := strings.Contains(text, "deliveries have stopped")
			if isStopped != (len(want) > 0) || slices.ContainsFunc(want, lacks) {
				n.w.Errorf("%s reports %q, want a stop with %q", n.name, text, want)
			}
		}
		overview, err := c.Overview(ctx)
		isStop := func(f wire.Finding) bool { return f.Topic == wire.TopicDeliveryStopped }
		if slices.ContainsFunc(overview.Checks, isStop) != (len(want) > 0) {
			n.w.Errorf("the dashboard of %s shows %+v", n.name, overview.Checks)
		}
		return err
	}))
}

func TestAPausedLeaderStaysOnlyIfNoVoterIsFit(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		server := w.AddAccount("jansen")
		first, second, third := w.cluster.nodes[0], w.cluster.nodes[1], w.cluster.nodes[2]
		w.SetOffline("jansen")
		w.SendMail(1, "jansen")
		w.Sleep(time.Minute)

		var repairs []func()
		for _, n := range w.cluster.nodes {
			repairs = append(repairs, fillNodeDisk(n))
		}
		w.Sleep(partialFaultRecovery)
		if w.cluster.leader() != first || w.cluster.Metric(degradedMetric) != 0 {
			w.Errorf("disks that filled together have moved the leadership, or marked a node")
		}
		second.wantDeliveryStop(first.name, "disk space")

		first.Stop()
		w.pollUntil(time.Second, time.Minute, "a paused node is elected", func() bool { return w.cluster.leader() != nil })
		first.Start()

		repairs[0]() // the two paused nodes are needed for its quorum
		w.SetOnline("jansen")
		w.pollUntil(time.Second, partialFaultRecovery, "the fit node leads", func() bool { return w.cluster.leader() == first })
		w.pollUntil(time.Second, 30*time.Minute, "the mail arrives", func() bool { return len(server.Deliveries()) == 1 })
		second.wantDeliveryStop()
		w.Sleep(partialFaultRecovery / 4)
		if err := first.proc.node.Cluster().TransferLeadership(w.t.Context(), second.name); mail.KindOf(err) != mail.Conflict {
			w.Errorf("a transfer to a paused node: %v", err)
		}

		repairs[2]()
		second.Stop()
		w.Sleep(partialFaultRecovery)
		repair := fillNodeDisk(first)
		w.Sleep(5 * electionTimeout)
		third.wantDeliveryStop("bsmtpd cluster transfer " + third.name)
		w.pollUntil(time.Second, partialFaultRecovery, "the only other voter leads", func() bool { return w.cluster.leader() == third })
		repair()
		repairs[1]()
	})
}

func TestStatusSaysWhyAStandaloneServerDeliversNothing(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		n := w.cluster.nodes[0]
		repair := fillNodeDisk(n)
		w.Sleep(time.Minute)
		n.wantDeliveryStop("disk space", "bsmtpd status --all")
		repair()
		w.Sleep(time.Minute)
		n.wantDeliveryStop()
	})
}

func TestASuspensionIsReportedButIsNoFault(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		leader := w.cluster.leader()
		w.mustCallAPI("suspend", func(ctx context.Context, c *client.Client) error {
			return c.Suspend(ctx, wire.Suspension{Scope: "all", Reason: "maintenance"})
		})
		w.Sleep(partialFaultRecovery)
		if w.cluster.leader() != leader || w.cluster.Metric(degradedMetric) != 0 {
			w.Errorf("the suspension has moved the leadership, or marked a node")
		}
		w.mustCallAPI("status", func(ctx context.Context, c *client.Client) error {
			s, err := c.Status(ctx)
			if !strings.Contains(strings.Join(s.Warnings, "\n"), "has suspended them; to resume them: bsmtpd delivery resume all") {
				w.Errorf("the warnings are %q", s.Warnings)
			}
			return err
		})
	})
}
