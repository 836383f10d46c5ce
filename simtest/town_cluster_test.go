package simtest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"bsmtpd/api/client"
)

// This file is what befalls a town's nodes where there are several.

// event is something that may happen, and how often beside the others.
type event struct {
	often int
	what  func()
}

func (c *town) clusterEvents() []event {
	if len(c.w.cluster.nodes) == 1 {
		return nil
	}
	return []event{
		{6, c.partition}, {4, c.leaderCutOff}, {5, c.oneEar}, {4, c.pause}, {5, c.linesBreak}, {4, c.longLine}, {1, c.blackout},
		{3, c.transfer}, {2, c.replacement}, {2, c.learner}, {4, c.cut}, {2, c.backup},
	}
}

// minority draws fewer than half of the nodes.
func (c *town) minority() []*Computer {
	n := 1 + c.rng.IntN((len(c.w.cluster.nodes)-1)/2)
	var out []*Computer
	for _, i := range c.rng.Perm(len(c.w.cluster.nodes))[:n] {
		out = append(out, c.w.cluster.nodes[i])
	}
	return out
}

// split makes a partition for a time, if there is none.
func (c *town) split(what string, make func()) {
	if c.w.cluster.parted != nil {
		return
	}
	c.w.fault("%s", what)
	make()
	c.until(c.between(time.Second, 15*time.Minute), c.w.cluster.Join)
}

func (c *town) partition() {
	part := c.minority()
	c.split("nodes are cut off from the others", func() { c.w.cluster.Partition(part...) })
}

func (c *town) leaderCutOff() {
	if leader := c.w.cluster.leader(); leader != nil {
		c.split("the leader is cut off from the others", func() { c.w.cluster.Partition(leader) })
	}
}

// oneEar is a node between which and the others messages pass in one direction.
func (c *town) oneEar() {
	n := c.node()
	if leader := c.w.cluster.leader(); leader != nil && c.rng.IntN(2) == 0 {
		n = leader
	}
	if c.rng.IntN(2) == 0 {
		c.split("a node is deaf to the others", func() { c.w.cluster.Deafen(n) })
		return
	}
	c.split("a node is not heard by the others", func() { c.w.cluster.Mute(n) })
}

func (c *town) pause() {
	n := c.node()
	if n.awake != nil {
		return
	}
	c.w.fault("a node is paused")
	n.Pause()
	c.until(c.between(time.Second, 20*time.Minute), n.Resume)
}

// linesBreak breaks all connections between two nodes.
func (c *town) linesBreak() {
	part := c.rng.Perm(len(c.w.cluster.nodes))
	a, b := c.w.cluster.nodes[part[0]], c.w.cluster.nodes[part[1]]
	c.w.fault("connections between nodes are reset")
	c.w.Note("connections of %s and %s are reset", a.name, b.name)
	c.w.Net.ResetBetween(a.addr, b.addr)
}

// longLine is a node that stands far away for a time.
func (c *town) longLine() {
	n := c.node()
	l := nodeLine
	l.Latency = c.between(5*time.Millisecond, 400*time.Millisecond)
	if c.rng.IntN(2) == 0 {
		l.Rate = 20_000 + c.rng.IntN(500_000)
	}
	c.w.fault("a node is far away")
	n.note("is %s away, at %d bytes/s", l.Latency, l.Rate)
	n.wire(l)
	c.until(c.between(time.Minute, 30*time.Minute), func() { n.wire(nodeLine) })
}

// blackout lets the power of all nodes fail within a few seconds.
func (c *town) blackout() {
	c.w.fault("the power of all nodes fails")
	for _, n := range c.w.cluster.nodes {
		if n.life != nil && n.life.disk.broken.Load() == nil {
			n.CrashAfter(1 + c.rng.IntN(20))
		}
	}
}

// transfer gives the lead to some node, or to the best.
func (c *town) transfer() {
	leader, to := c.w.cluster.leader(), c.node()
	if leader == nil || to.out || leader == to {
		return
	}
	c.w.fault("the lead is given away")
	name := to.name
	if c.rng.IntN(2) == 0 {
		name = ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := leader.life.node.Cluster().TransferLeadership(ctx, name)
	c.w.Note("the lead is given to %q: %v", name, err)
}

// cut lets some node cut its log to what must be kept, mostly while mail goes out: who was
// away then gets the rows.
func (c *town) cut() {
	c.letters()
	c.w.Sleep(c.between(0, 2*time.Second))
	n := c.node()
	if leader := c.w.cluster.leader(); leader != nil && c.rng.IntN(2) == 0 {
		n = leader
	}
	if n.down() {
		return
	}
	err := n.operate(func(ctx context.Context, a *client.Client) error { return a.Snapshot(ctx) })
	c.w.Note("cluster snapshot at %s: %v", n.name, err)
	if c.w.pushing() {
		c.w.fault("the log is cut while mail is pushed")
		return
	}
	c.w.fault("the log is cut")
}

// learner is a node that gives its vote away with its next start, or wants it back. There
// is one at most, so that two of three are left to agree.
func (c *town) learner() {
	n := c.node()
	for _, other := range c.w.cluster.nodes {
		if other.learner {
			n = other
		}
	}
	if n.down() {
		return
	}
	if c.quiet(n); n.down() {
		return
	}
	n.learner = !n.learner
	if n.learner {
		c.w.fault("a node gives its vote away")
	} else {
		c.w.fault("a node wants its vote back")
	}
	n.note("is stopped; it is a learner then: %v", n.learner)
	n.Stop()
	c.bootLater(n, time.Minute)
}

// replacement removes a node and lets a new one join in its place, when all others are
// there.
func (c *town) replacement() {
	n := c.node()
	if c.w.cluster.parted != nil {
		return
	}
	var by *Computer
	for _, other := range c.w.cluster.nodes {
		if other.out || other.awake != nil || other != n && other.down() {
			return
		}
		if other != n {
			by = other
		}
	}
	if err := n.Expel(by); err != nil {
		c.w.Note("%s was not removed: %v", n.name, err)
		return
	}
	c.w.fault("a node is removed")
	name := n.name
	if c.rng.IntN(2) == 0 {
		name = fmt.Sprintf("%s-%d", nodeName(n.number), n.joins+1)
	}
	c.until(c.between(0, 10*time.Minute), func() { c.comeBack(n, name) })
}

// comeBack lets a new node join, as soon as somebody can let it in.
func (c *town) comeBack(n *Computer, name string) {
	if !n.fresh {
		n.Renew(name)
	}
	err := errors.New("nobody is there")
	for _, door := range c.w.cluster.inTurn() {
		if door != n && !door.out && !door.down() {
			if err = n.TryEnter(door); err == nil {
				break
			}
		}
	}
	if err != nil {
		c.w.Note("%s could not join: %v", name, err)
		c.until(time.Minute, func() { c.comeBack(n, name) })
		return
	}
	c.w.fault("a node joins")
	n.out, n.fresh = false, false
	n.Boot()
}

// reviveLater brings a node of several back; the others go on meanwhile.
func (c *town) reviveLater(n *Computer) {
	switch {
	case n.out:
	case n.crashed():
		n.bury()
		c.bootLater(n, 5*time.Minute)
	case n.life != nil && n.down() && n.life.disk.broken.Load() == nil:
		c.w.Fatalf("%s has ended by itself: %v", n.name, n.life.err)
	}
}

func (c *town) bootLater(n *Computer, most time.Duration) {
	c.until(c.between(0, most), func() {
		if n.life == nil && !n.out {
			n.Boot()
		}
	})
}

// together ends what is wrong between the nodes, and waits until all take part.
func (c *town) together() {
	w := c.w
	w.cluster.Join()
	for _, n := range w.cluster.nodes {
		n.Resume()
		n.wire(nodeLine)
		if n.life == nil {
			n.Boot()
		}
	}
	w.SleepUntil(10*time.Minute, "all nodes are ready", func() bool {
		for _, n := range w.cluster.nodes {
			if n.down() || !n.ready() {
				return false
			}
		}
		return true
	})
}
