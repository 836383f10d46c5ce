package delivery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// town is a world with several nodes over one spool, n1 to nN; w.pusher is n1's.
type town struct {
	*world
	nodes map[string]*townNode

	mu     sync.Mutex // guards what follows
	most   map[string]int
	claims map[string]int // granted to each node
}

// townNode is a node: what it says to the spool, and to the others, passes here.
type townNode struct {
	*Pusher
	town   *town
	name   string
	reg    *metric.Registry
	cut    atomic.Bool               // from the spool, and for calls
	lies   atomic.Bool               // it says that it takes sessions
	dead   atomic.Bool               // and others see that
	apart  atomic.Pointer[time.Time] // since when it hears of no leader; nil: it does
	line   chan struct{}
	cancel context.CancelFunc
	ended  chan struct{}
}

var (
	_ Spool  = (*townNode)(nil)
	_ Remote = (*townNode)(nil)
)

// cityStory runs a test in a bubble, with n nodes of which the first leads.
func cityStory(t *testing.T, n int, tell func(t *testing.T, w *town), change ...func(*Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &town{world: emptyWorld(t), nodes: map[string]*townNode{}, most: map[string]int{}, claims: map[string]int{}}
		for i := range n {
			m := &townNode{town: w, name: fmt.Sprintf("n%d", i+1), reg: metric.New(), line: make(chan struct{})}
			deps := w.deps(m.name, m.reg)
			deps.Spool, deps.Remote, deps.Touch = m, m, m.touch
			m.Pusher = New(w.config(change...), deps)
			w.nodes[m.name] = m
			if i == 0 {
				w.world.pusher = m.Pusher
			} else {
				w.others = append(w.others, m.Pusher)
			}
		}
		for _, m := range w.nodes {
			m.run()
		}
		w.pass(time.Millisecond)
		w.nodes["n1"].Lead(true)
		synctest.Wait() // it has heard of that when the story begins
		defer w.end()
		tell(t, w)
	})
}

func (w *town) end() {
	for _, m := range w.nodes {
		m.cancel()
		<-m.ended
	}
	for _, m := range w.dir.servers {
		m.close()
	}
	if err := w.db.Close(); err != nil {
		w.t.Error(err)
	}
}

func (m *townNode) run() {
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel, m.ended = cancel, make(chan struct{})
	m.dead.Store(false)
	go func() {
		m.Pusher.Run(ctx)
		close(m.ended)
	}()
}

// part takes a node off the network that is between the nodes.
func (m *townNode) part() {
	m.cut.Store(true)
	close(m.line)
}

// die is the end of power.
func (m *townNode) die() {
	m.part()
	m.cancel()
	<-m.ended
	m.dead.Store(true)
}

// lose lets a node hear of no leader, and the leader nothing of it.
func (m *townNode) lose() {
	now := time.Now()
	m.apart.Store(&now)
	m.part()
}

func (m *townNode) touch(time.Time) session.Touch {
	since := m.apart.Load()
	switch {
	case since == nil || time.Since(*since) < 15*time.Second:
		return session.InTouch
	case time.Since(*since) < 25*time.Second:
		return session.Doubted
	}
	return session.GivenUp
}

func (m *townNode) Gone(ctx context.Context, node string, queues []spool.QueueName) ([]spool.QueueName, string, error) {
	o := m.town.nodes[node]
	since := o.apart.Load()
	switch {
	case o.dead.Load():
		return queues, "it is dead", nil
	case since != nil && time.Since(*since) >= 30*time.Second:
		return queues, "it is silent", nil
	case m.cut.Load() || o.cut.Load():
		return nil, "", errParted
	}
	idle, err := o.Idle(ctx, queues)
	return idle, "it says so", err
}

var errParted = mail.Fail(mail.Unavailable, "no leader can be reached")

func (m *townNode) Claim(ctx context.Context, c spool.Claim) (r spool.ClaimResult, err error) {
	if m.cut.Load() {
		return r, errParted
	}
	r, err = m.town.world.Claim(ctx, c)
	if err == nil && r.Denial == spool.Granted && c.Session == 0 {
		m.town.mu.Lock()
		m.town.claims[m.name]++
		m.town.mu.Unlock()
	}
	return r, err
}

// ProposeCommand implements command.Proposer.
func (m *townNode) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.TakeOver:
		return m.TakeOver(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (m *townNode) TakeOver(ctx context.Context, c spool.TakeOver) (r spool.ClaimResult, err error) {
	if m.cut.Load() {
		return r, errParted
	}
	return m.town.world.TakeOver(ctx, c)
}

func (m *townNode) Settle(ctx context.Context, c spool.Settle) (r spool.SettleResult, err error) {
	if m.cut.Load() {
		return r, errParted
	}
	return m.town.world.Settle(ctx, c)
}

func (m *townNode) Finish(ctx context.Context, c spool.Finish) (r spool.FinishResult, err error) {
	if m.cut.Load() {
		return r, errParted
	}
	return m.town.world.Finish(ctx, c)
}

func (m *townNode) Blame(ctx context.Context, c spool.SetProblem) error {
	if m.cut.Load() {
		return errParted
	}
	return m.town.world.Blame(ctx, c)
}

func (m *townNode) Nodes() (out []RemoteNode) {
	for _, o := range m.town.nodes {
		if o != m {
			c := o.Capacity()
			out = append(out, RemoteNode{Name: o.name, Sessions: c.Sessions, Waiting: c.Waiting, Timers: c.Timers, Usable: c.Open || o.lies.Load()})
		}
	}
	slices.SortFunc(out, func(a, b RemoteNode) int { return strings.Compare(a.Name, b.Name) })
	return out
}

func (m *townNode) Push(ctx context.Context, node string, a Assignment, claimed func()) (Report, error) {
	o := m.town.nodes[node]
	if m.cut.Load() || o.cut.Load() {
		return Report{}, NotBegun(mail.Unavailable, "no connection")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-m.line:
		case <-o.line:
		case <-done:
		}
		cancel(errors.New("the line broke"))
	}()
	return o.Serve(ctx, a, claimed)
}

// customers have a server each, in one network; login c1 to cN.
func (w *town) customers(n int, m func(i int) *mx) (all []*mx) {
	for i := range n {
		addr := netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})
		w.dir.put(customer(i), directory.Account{Addresses: []netip.Addr{addr}})
		all = append(all, w.serve(addr.String()+":25", m(i)))
	}
	return all
}

func customer(i int) mail.Login { return mail.Login(fmt.Sprintf("c%d", i+1)) }

// running is how many sessions each node has, and notes the most.
func (w *town) running() map[string]int {
	now := map[string]int{}
	for i := range 250 {
		row, ok, err := spool.Reader{R: w.db}.Queue(spool.AccountQueue(customer(i)))
		if err != nil {
			w.t.Fatal(err)
		}
		if ok && row.Claim != nil && row.Claim.Until > w.now() {
			now[row.Claim.Node]++
		}
	}
	all := 0
	for node, n := range now {
		w.most[node] = max(w.most[node], n)
		all += n
	}
	w.most["all"] = max(w.most["all"], all)
	return now
}

// watch lets time pass in steps, and notes how many sessions there are.
func (w *town) watch(d, step time.Duration) {
	for ; d > 0; d -= step {
		w.pass(step)
		w.running()
	}
}

// delivered fails the test unless each customer got its messages once, in order, over
// one connection at a time.
func (w *town) delivered(all []*mx, want string) {
	w.t.Helper()
	for i, m := range all {
		if got := m.bodies(); got != want || m.most > 1 {
			w.t.Errorf("customer %d got %q over %d connections at a time, want %q over one", i+1, got, m.most, want)
		}
		w.left(spool.AccountQueue(customer(i)), 0)
	}
}

func (m *townNode) metric(name string, labels ...string) float64 {
	m.town.t.Helper()
	return metricOf(m.town.t, m.reg, name, labels...)
}
