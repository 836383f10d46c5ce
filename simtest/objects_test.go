package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// queueRemoteMail enables the object store, and waits until it holds some mail for an offline customer.
func (w *World) queueRemoteMail() []*Message {
	w.t.Helper()
	w.AddAccount("jansen")
	w.SetOffline("jansen")
	w.Objects("enable")
	messages := []*Message{w.NewMessage(300, "jansen"), w.NewMessage(300_000, "jansen"), w.NewMessage(3000, "jansen")}
	w.must("send", w.Send(messages...))
	w.WaitUploaded(messages...)
	return messages
}

// deliverAll brings the customer online and waits until the queue is empty.
func (w *World) deliverAll() {
	w.t.Helper()
	w.SetOnline("jansen")
	w.Retry("account/jansen")
	w.WaitDrained(time.Hour)
}

func TestAnOutageOfTheObjectStoreOnlyDefersOldMail(t *testing.T) {
	t.Parallel()
	RunWith(t, 1, useObjectStore, func(w *World) {
		w.AddRemoteMX(senderDomain)
		old := w.queueRemoteMail()
		w.Stop() // empties the cache
		w.Store.SetDown(true)
		w.Start()
		w.AddAccount("bakker")
		w.SetOnline("jansen")
		w.Retry("account/jansen")
		start := time.Now()
		recent := w.SendMail(3, "bakker")
		if took := time.Since(start); took > time.Second {
			w.reportViolation(15, "accepting mail took %s", took)
		}
		w.Sleep(time.Hour)
		w.WantDelivered("bakker", recent...)
		w.WantDelivered("jansen")
		w.Store.SetDown(false)
		w.WaitDrained(time.Hour)
		w.WantDelivered("jansen", old...)
	})
}

// Each fault hits every request for a while, first during uploads and then during delivery.
func TestNoFaultOfTheObjectStoreLosesMail(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for _, fault := range objectFaults {
		t.Run(string(fault), func(t *testing.T) {
			t.Parallel()
			RunWith(t, 1, useObjectStore, func(w *World) {
				w.journal.allowError("missing or corrupt")
				w.queueRemoteMail()
				w.SendMail(3, "jansen")
				w.Store.SetBehavior(ObjectBehavior{Fault: fault, Delay: 10 * time.Minute, OnlyPacks: true})
				w.Sleep(5 * time.Minute)
				w.SetOnline("jansen")
				w.Retry("account/jansen")
				w.Sleep(5 * time.Minute)
				w.Store.SetBehavior(ObjectBehavior{})
				w.deliverAll()
				if got := len(w.Server("jansen").MessageNumbers()); got != 6 {
					w.Errorf("%d messages were delivered, want 6", got)
				}
				w.WaitPurged()
			})
		})
	}
}

// The leader recalls a pack about every second while a new node, whose links are slow, fetches the local mail.
func TestANodeJoinsWhileTheObjectStoreDrains(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, func(c *config.Config) { useObjectStore(c); snapshotsOnRequest(c); c.Objects.MoveAfter = 0 }, func(w *World) {
		w.queueRemoteMail()
		for range 25 {
			w.WaitUploaded(w.SendMail(1)...)
		}
		w.WaitUploaded(w.fillAndCompactLogs()...)
		join := func() *Node {
			n := w.replaceFollowerWithSlowNode()
			n.disk.syncDelay.Store(0)
			return n
		}
		joiner := join()
		w.cluster.WaitConverged(time.Minute)
		if fetches := w.journal.count(fetchingBodies); fetches > 0 || w.journal.count(snapshotInstalled) != 1 {
			w.Fatalf("%s has fetched bodies %d times, although all are remote, or has installed no snapshot", joiner.name, fetches)
		}

		w.Sleep(time.Minute)
		w.Store.SetBehavior(ObjectBehavior{Fault: ObjectLateReply, Delay: 2 * time.Second, OnlyPacks: true})
		w.Objects("drain")
		w.Sleep(8 * time.Second)
		for _, n := range w.cluster.nodes {
			n.takeSnapshot()
		}
		l := nodeLink
		l.Latency = 400 * time.Millisecond
		joiner = join()
		joiner.setPeerLinks(l)
		w.SleepUntil(2*time.Minute, "the new node installs a snapshot", func() bool { return w.journal.count(snapshotInstalled) == 2 })
		if w.RemoteTotals().Chunks == 0 {
			w.Errorf("the drain has ended before the snapshot was installed")
		}
		joiner.setPeerLinks(nodeLink)
		w.DrainAndDisable()
		w.deliverAll()
	})
}

// As in TestARestartFromAnOldDiskImageLosesNoMail, but the abandoned branch has uploaded its mail.
func TestADivergedNodeRecoversMailFromTheObjectStore(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, useObjectStore, func(w *World) {
		w.journal.allowError("diverged")
		w.journal.allowError("restarted with old data")
		w.journal.allowError("cannot record end of delivery session")
		w.queueRemoteMail()
		restored, stopped, holder := w.cluster.nodes[0], w.cluster.nodes[1], w.cluster.nodes[2]
		image := restored.proc.disk.afterCrash(100, w.random.stream("image"))
		stopped.Stop()
		onlyOnHolder := w.SendMail(3, "jansen")
		w.WaitUploaded(onlyOnHolder...)
		restored.Crash()
		holder.Stop()
		restored.RestoreImage(image)
		restored.StartAsync()
		stopped.Start()
		w.Sleep(10 * time.Second)
		w.SendMail(3, "jansen")
		w.Sleep(w.Config.Objects.PurgeWithin) // unknown objects would be deleted by now

		holder.StartAsync()
		w.SleepUntil(2*time.Minute, "the diverged node stops", holder.isDown)
		holder.Restart()
		w.SleepUntil(2*time.Minute, "the node reports the recovery", func() bool {
			return slices.ContainsFunc(holder.proc.node.Cluster().Warnings().Texts(), func(s string) bool {
				return strings.Contains(s, fmt.Sprint(len(onlyOnHolder), " messages that only it held"))
			})
		})
		for _, m := range onlyOnHolder {
			m.allowDuplicate()
		}
		w.deliverAll()
	})
}

// The other nodes may still be running, and may need any object.
func TestARescuedNodeDeletesNoObjectUntilItAdoptsTheStore(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, useObjectStore, func(w *World) {
		messages, n := w.queueRemoteMail(), w.cluster.nodes[0]
		w.Stop()
		_, err := node.Rescue(t.Context(), host.Host{FS: n.disk, Rand: w.random.stream}, w.Config.Node, false)
		w.must("rescue", err)
		w.Start()
		objects := w.Store.Keys()
		w.deliverAll()
		w.WantDelivered("jansen", messages...)
		if w.Sleep(w.Config.Objects.PurgeWithin); !slices.Equal(w.Store.Keys(), objects) {
			w.Errorf("the store held %v, and now holds %v", objects, w.Store.Keys())
		}
		w.Objects("adopt")
		w.WaitPurged()
	})
}
