package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// One node is off while the other two accept mail. One of those restarts from an old disk image, and
// forms a majority with the first while the third is down. The seed decides how the third goes down,
// whether the others compact their logs, and where the power fails during its recovery.
func TestARestartFromAnOldDiskImageLosesNoMail(t *testing.T) {
	tier.NoRace(t)
	for _, seed := range worldSeeds(tier.Seeds[uint64](1, 2, 10)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			RunCluster(t, 3, seed, func(c *config.Config) { c.Node.Raft.SnapshotBytes, c.Node.Raft.RetainBytes = 1<<20, 1<<20 }, func(w *World) {
				rng := w.random.stream("old disk image")
				w.journal.allowError("diverged")
				w.journal.allowError("restarted with old data")
				w.journal.allowError("cannot record end of delivery session") // the holder may stop without a quorum
				w.AddAccount("jansen")
				w.SetOffline("jansen")
				w.SendMail(2, "jansen")
				order := rng.Perm(3)
				restored, stopped, holder := w.cluster.nodes[order[0]], w.cluster.nodes[order[1]], w.cluster.nodes[order[2]]
				image := restored.proc.disk.afterCrash(100, rng)
				stopped.Stop()
				w.Sleep(10 * time.Second)
				onlyOnHolder := w.SendMail(5, "jansen")
				w.Sleep(2 * time.Second)
				restored.Crash()
				if rng.IntN(2) == 0 {
					holder.Crash()
				} else {
					holder.Stop()
				}
				restored.RestoreImage(image)
				restored.StartAsync()
				stopped.Start()
				w.Sleep(10 * time.Second)
				w.SendMail(3, "jansen")
				if seed%2 == 0 {
					w.compactLogs(restored, stopped)
				}

				holder.StartAsync()
				w.SleepUntil(2*time.Minute, "the diverged node stops", holder.isDown)
				holder.Crash()
				holder.CrashAfter(1 + rng.IntN(250))
				holder.StartAsync()
				w.Sleep(time.Minute)
				holder.Restart()
				w.SleepUntil(2*time.Minute, "the node reports the recovery", func() bool {
					return slices.ContainsFunc(holder.proc.node.Cluster().Warnings().Texts(), func(s string) bool { return strings.Contains(s, "none is left") })
				})
				if holder.metric("cluster_diverged", nil) != 1 {
					w.Errorf("the metric does not show the divergence")
				}
				for _, m := range onlyOnHolder {
					m.allowDuplicate()
				}
				w.SetOnline("jansen")
				w.Retry("account/jansen")
				w.WaitDrained(time.Hour)
			})
		})
	}
}

// allowDuplicate allows one more copy of a message, and any position in its queue.
func (m *Message) allowDuplicate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unknownOutcomes++
}

// compactLogs fills the Raft log with mail for another account, and makes the given nodes drop their older entries.
func (w *World) compactLogs(nodes ...*Node) {
	w.AddAccount("filler")
	for range 40 {
		w.Send(w.NewMessage(100_000, "filler"))
		w.Sleep(time.Second)
	}
	for _, n := range nodes {
		n.takeSnapshot()
	}
	w.Sleep(10 * time.Second)
}
