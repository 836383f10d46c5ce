package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

// fault is one that was in effect.
type fault struct {
	kind     string
	node     string
	from, to time.Time
}

// evil is a kind of fault: begin brings it on, end takes it away. Nodes that are
// down after it are started by whoever waits for them.
type evil struct {
	kind    string
	least   int           // nodes that it needs
	longest time.Duration // that it lasts
	begin   func(w *town, v *node, r *rand.Rand)
	end     func(w *town, v *node)
	leads   bool // it befalls the node that leads
}

// most is how many nodes may be away at a time: a minority, or the only one.
func (w *town) most() int { return max(1, (len(w.nodes)-1)/2) }

// others are all numbers but the node's; 0 is the world.
func (w *town) others(v *node) (out []int) {
	for n := range len(w.nodes) + 1 {
		if n != v.n {
			out = append(out, n)
		}
	}
	return out
}

// towards sets what becomes of packets to v, from, and in the other direction, to.
func (w *town) towards(v *node, peers []int, in, out netns.Line) {
	for _, p := range peers {
		w.net.Set(p, v.n, in)
		w.net.Set(v.n, p, out)
	}
}

var cut = netns.Line{Cut: true}

const ballast = "ballast"

// evils is what the nemesis knows.
func evils() []evil {
	none := func(*town, *node) {}
	heal := func(w *town, v *node) { w.towards(v, w.others(v), netns.Line{}, netns.Line{}) }
	wake := func(_ *town, v *node) { v.Process().Signal(syscall.SIGCONT) }
	line := func(in, out netns.Line) func(*town, *node, *rand.Rand) {
		return func(w *town, v *node, _ *rand.Rand) { w.towards(v, w.others(v), in, out) }
	}
	all := []evil{
		{"kill", 1, 4 * time.Second, func(_ *town, v *node, _ *rand.Rand) { v.Kill() }, none, false},
		{"kill at start", 1, time.Second, func(_ *town, v *node, r *rand.Rand) {
			v.Kill()
			v.Launch()
			time.Sleep(time.Duration(r.IntN(400)) * time.Millisecond)
			v.Kill()
		}, none, false},
		{"stop", 1, 2 * time.Second, func(_ *town, v *node, _ *rand.Rand) { v.stop() }, none, false},
		{"pause", 1, 12 * time.Second, func(_ *town, v *node, _ *rand.Rand) { v.Process().Signal(syscall.SIGSTOP) }, wake, false},
		{"cut off", 1, 12 * time.Second, line(cut, cut), heal, false},
		{"deaf", 1, 10 * time.Second, line(cut, netns.Line{}), heal, false},
		{"mute", 1, 10 * time.Second, line(netns.Line{}, cut), heal, false},
		{"without the world", 1, 10 * time.Second, func(w *town, v *node, _ *rand.Rand) { w.towards(v, []int{0}, cut, cut) }, heal, false},
		{"without the others", 3, 12 * time.Second, func(w *town, v *node, _ *rand.Rand) { w.towards(v, w.others(v)[1:], cut, cut) }, heal, false},
		{"without one other", 3, 12 * time.Second, func(w *town, v *node, r *rand.Rand) {
			peers := w.others(v)[1:]
			w.towards(v, []int{peers[r.IntN(len(peers))]}, cut, cut)
		}, heal, false},
		{"slow", 1, 8 * time.Second, func(w *town, v *node, r *rand.Rand) {
			l := netns.Line{Delay: time.Duration(5+r.IntN(150)) * time.Millisecond}
			w.towards(v, w.others(v), l, l)
		}, heal, false},
		{"lossy", 1, 8 * time.Second, func(w *town, v *node, r *rand.Rand) {
			l := netns.Line{Loss: 0.02 + r.Float64()/4}
			w.towards(v, w.others(v), l, l)
		}, heal, false},
		{"full disk", 1, 6 * time.Second, func(w *town, v *node, r *rand.Rand) {
			if err := netns.Fill(v.disk, ballast, int64(r.IntN(2<<20))); err != nil {
				w.t.Error(err)
			}
		}, func(_ *town, v *node) { os.Remove(filepath.Join(v.disk, ballast)) }, false},
		{"killed on a full disk", 1, 3 * time.Second, func(w *town, v *node, r *rand.Rand) {
			if err := netns.Fill(v.disk, ballast, int64(r.IntN(8<<20))); err != nil {
				w.t.Error(err)
			}
			time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
			v.Kill()
			v.Launch()
		}, func(_ *town, v *node) { os.Remove(filepath.Join(v.disk, ballast)) }, false},
		{"replaced", 3, time.Second, func(w *town, v *node, _ *rand.Rand) { w.replace(v) }, none, false},
		{"transfer", 3, time.Second, func(_ *town, v *node, _ *rand.Rand) {
			v.ask(func(ctx context.Context) error { // no node may be there to lead
				_, err := v.API.Transfer(ctx, "")
				return err
			})
		}, none, false},
	}
	all = append(all,
		evil{"all killed", 3, time.Second, func(w *town, _ *node, _ *rand.Rand) { w.together((*node).Kill) }, none, false},
		evil{"all stopped", 3, time.Second, func(w *town, _ *node, _ *rand.Rand) { w.together((*node).stop) }, none, false},
	)
	// What befalls the leader is the worst: each kind is there for it again.
	for _, e := range slices.Clone(all) {
		if strings.HasPrefix(e.kind, "all ") {
			continue
		}
		e.kind, e.least, e.leads = e.kind+" of the leader", max(3, e.least), true
		all = append(all, e)
	}
	return all
}

// choice is the kinds that may be chosen with so many nodes.
func choice(nodes int) []evil {
	words := strings.Split(*only, ",")
	return slices.DeleteFunc(evils(), func(e evil) bool {
		return e.least > nodes || *only != "" && !slices.Contains(words, e.kind)
	})
}

// together does the same to all nodes at once, as a power failure does.
func (w *town) together(do func(*node)) {
	var wg sync.WaitGroup
	for _, n := range w.nodes {
		wg.Go(func() { do(n) })
	}
	wg.Wait()
}

// fixedFaults are the faults of the short run. They do not depend on the seed or on the machine's speed.
var fixedFaults = []string{"kill of the leader", "cut off of the leader", "full disk", "replaced", "all killed"}

// plague injects random faults for the given time or, if it is 0, each of fixedFaults once. Every node must
// recover between faults.
func (w *town) plague(longest time.Duration) {
	w.t.Helper()
	r, all, deadline := harness.Rand(1), choice(len(w.nodes)), time.Now().Add(longest)
	fixed := slices.DeleteFunc(slices.Clone(all), func(e evil) bool { return !slices.Contains(fixedFaults, e.kind) })
	for round := 0; !w.t.Failed(); round++ {
		kinds := all
		if longest == 0 && round < len(fixed) {
			kinds = fixed[round : round+1]
		} else if !time.Now().Before(deadline) {
			break
		}
		var under []func()
		var now []fault
		var names []string
		w.hit = nil
		var lasting time.Duration
		for _, i := range r.Perm(len(w.nodes))[:1+r.IntN(w.most())] {
			e, v := kinds[r.IntN(len(kinds))], w.nodes[i]
			if l := w.leader(); e.leads && l != nil && len(under) == 0 {
				v = l
			}
			if slices.Contains(w.hit, v) {
				continue
			}
			w.hit = append(w.hit, v)
			now = append(now, fault{kind: e.kind, node: v.Name(), from: time.Now()})
			e.begin(w, v, r)
			lasting = max(lasting, e.longest)
			names = append(names, v.Name()+" "+e.kind)
			under = append(under, func() {
				e.end(w, v)
				w.surprised(v, e.kind)
				v.Launch()
			})
			r.Shuffle(len(under), func(i, j int) { under[i], under[j] = under[j], under[i] })
		}
		lasts := 300*time.Millisecond + time.Duration(r.Int64N(int64(lasting)))
		w.say("%s for %s", strings.Join(names, ", "), lasts.Round(100*time.Millisecond))
		time.Sleep(lasts)
		for _, end := range under {
			end()
		}
		w.settled(strings.Join(names, ", "))
		w.over(now)
		time.Sleep(time.Duration(500+r.IntN(2500)) * time.Millisecond)
	}
}

// over enters faults that end now: until all nodes work again each may explain a copy too many.
func (w *town) over(now []fault) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range now {
		f.to = time.Now()
		w.faults = append(w.faults, f)
	}
}

// surprised looks at a node that has ended by itself: on a full disk it may.
func (w *town) surprised(v *node, kind string) {
	if err := v.Process().Unexpected(); err != nil && !strings.Contains(kind, "full disk") {
		w.t.Errorf("%s ended by itself (%v) with the fault %q; its log ends with\n%s", v.Name(), err, kind, v.Log().Tail(30))
	}
}

// why explains a copy too many: a fault of any node, for each may have been the one
// that led, between the copy's arrival and the time when its result is recorded.
func (w *town) why(c, next harness.Copy) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	from, to := c.At.Add(-time.Second), c.Recorded
	if next.At.Before(c.At) { // it was sent first and read last: nobody knows when it came
		from = c.Visit.Began
	}
	if next.At.Before(to) {
		to = next.At
	}
	for _, f := range w.faults {
		if f.from.Before(to) && f.to.After(from) {
			return f.kind
		}
	}
	return ""
}

func (f fault) String() string {
	return fmt.Sprintf("%s %s %s for %s", f.from.Format(time.StampMilli), f.node, f.kind, f.to.Sub(f.from).Round(time.Millisecond))
}
