package probe

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// Bounds of questions to block lists.
const (
	patience   = 3 * time.Second // with one list
	keepFor    = 5 * time.Minute // an answer, and up to twice as long
	maxKept    = 50_000          // clients, in each half of the memory
	maxAsked   = 500             // clients that are asked about at the same time
	testEvery  = time.Hour
	retryAfter = time.Minute // a test that brought no answer
)

// Score is what the lists say of a client.
type Score struct {
	Sum    float64
	Lists  []string // the display names of the lists that have it
	Silent int      // lists that should have been asked, and gave no answer that counts
}

// BlockLists asks DNS block lists about clients. A list is asked once it has passed its test, and
// as long as it does.
type BlockLists struct {
	dns     host.DNS // the machine's
	log     *slog.Logger
	answers *prometheus.CounterVec
	off     *prometheus.GaugeVec
	changed chan struct{} // 1 deep: there are other lists to be tested

	mu         sync.Mutex // guards the rest; nobody is asked under it
	lists      []*blockList
	asked      int
	young, old map[netip.Addr]*asking // of all that was asked since turned, and in the time before
	turned     time.Time
}

// blockList is one list, and how it is.
type blockList struct {
	BlockList
	dns    host.DNS
	count  []netip.Prefix
	state  [2]state // for IPv4 and IPv6
	failed bool     // the log has been told; guarded by BlockLists.mu
}

// state is what the test points have shown.
type state uint8

const (
	untested state = iota
	works
	broken // it lists everything or nothing
	absent // it has no addresses of this family
)

// asking is a question about a client, or its answer.
type asking struct {
	done  chan struct{} // closed when score is there
	score Score
}

// NewBlockLists makes them. dns is asked where cfg names no server.
func NewBlockLists(cfg Config, dns host.DNS, log *slog.Logger, m *metric.Registry) (*BlockLists, error) {
	b := &BlockLists{dns: dns, log: log, changed: make(chan struct{}, 1),
		answers: m.CounterVec("dnsbl_answers_total", "DNSBL lookups of clients, by list and outcome: listed, clean, error (invalid response; see the log) or silent (timeout).", "list", "outcome"),
		off:     m.GaugeVec("dnsbl_off", "1 if the DNSBL is disabled because it failed its hourly test. See the log for the reason.", "list")}
	return b, b.SetConfig(cfg)
}

// SetConfig takes other lists. What was heard of the old ones is forgotten.
func (b *BlockLists) SetConfig(cfg Config) error {
	dns, err := cfg.DNS(b.dns)
	if err != nil {
		return err
	}
	var lists []*blockList
	for _, c := range cfg.named() {
		count, err := c.answers()
		if err != nil {
			return err
		}
		lists = append(lists, &blockList{BlockList: c, dns: dns, count: count})
	}
	b.mu.Lock()
	b.lists = lists
	b.forget()
	b.mu.Unlock()
	b.off.Reset()
	select {
	case b.changed <- struct{}{}:
	default:
	}
	return nil
}

// forget drops all answers; b.mu is held.
func (b *BlockLists) forget() { b.young, b.old, b.turned = map[netip.Addr]*asking{}, nil, time.Now() }

// Begin asks about a client behind the caller's back, so that Ask has the answer when it is wanted.
func (b *BlockLists) Begin(client netip.Addr) { b.begin(client) }

// Ask says what the lists have on a client, at the latest when ctx ends. What is not answered by
// then counts as nothing.
func (b *BlockLists) Ask(ctx context.Context, client netip.Addr) Score {
	q := b.begin(client)
	if q == nil {
		return Score{}
	}
	select {
	case <-q.done:
		return q.score
	case <-ctx.Done():
		return Score{Silent: 1}
	}
}

// begin finds the question about a client, or asks it; nil: nobody is asked.
func (b *BlockLists) begin(client netip.Addr) *asking {
	client = client.Unmap().WithZone("")
	if !client.IsGlobalUnicast() || client.IsPrivate() { // no list has those
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if now := time.Now(); now.Sub(b.turned) >= keepFor || len(b.young) >= maxKept {
		if now.Sub(b.turned) >= 2*keepFor {
			b.young = nil
		}
		b.old, b.young, b.turned = b.young, map[netip.Addr]*asking{}, now
	}
	for _, kept := range []map[netip.Addr]*asking{b.young, b.old} {
		if q := kept[client]; q != nil {
			return q
		}
	}
	var lists []*blockList
	for _, l := range b.lists {
		if l.state[family(client)] == works {
			lists = append(lists, l)
		}
	}
	if len(lists) == 0 {
		return nil
	}
	q := &asking{done: make(chan struct{})}
	if b.asked >= maxAsked {
		q.score.Silent = len(lists)
		close(q.done)
		return q
	}
	b.young[client] = q
	b.asked++
	go b.ask(client, lists, q)
	return q
}

func family(a netip.Addr) int {
	if a.Is4() {
		return 0
	}
	return 1
}

// ask asks all lists at once.
func (b *BlockLists) ask(client netip.Addr, lists []*blockList, q *asking) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	outcomes := make([]string, len(lists))
	var wg sync.WaitGroup
	for i, l := range lists {
		wg.Go(func() { outcomes[i] = b.askOne(ctx, l, client) })
	}
	wg.Wait()
	for i, l := range lists {
		b.answers.WithLabelValues(l.Name, outcomes[i]).Inc()
		switch outcomes[i] {
		case "listed":
			q.score.Sum += l.Weight
			q.score.Lists = append(q.score.Lists, l.Name)
		case "error", "silent":
			q.score.Silent++
		}
	}
	close(q.done)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.asked--
}

// askOne gives the outcome, and tells the log of a list that begins or ceases to answer nonsense.
func (b *BlockLists) askOne(ctx context.Context, l *blockList, client netip.Addr) string {
	listed, err := l.has(ctx, client)
	if listed && err == nil { // since its last test it may have closed down; name servers remember the answer to this
		var all bool
		if all, err = l.any().has(ctx, testPoints[client.Is6()][1]); all {
			err = errEverything
		}
	}
	if isSilence(err) {
		return "silent"
	}
	b.mu.Lock()
	first := err != nil && !l.failed
	l.failed = err != nil
	b.mu.Unlock()
	switch {
	case first:
		b.log.Error("ignoring invalid responses from a DNSBL", "list", l.Name, "error", err)
		fallthrough
	case err != nil:
		return "error"
	case listed:
		return "listed"
	}
	return "clean"
}

// any is the list whatever its answers mean.
func (l *blockList) any() *blockList { return &blockList{BlockList: l.BlockList, dns: l.dns} }

// silence is the error of a list that could not be asked.
type silence struct{ error }

var errNoAnswer = errors.New("no DNS response")

func isSilence(err error) bool { _, ok := err.(silence); return ok }

// has asks the list about an address.
func (l *blockList) has(ctx context.Context, a netip.Addr) (bool, error) {
	var answers []netip.Addr
	var err error
	if dns, ok := l.dns.(host.DNS4); ok {
		answers, err = dns.Addrs4(ctx, question(a, l.Zone))
	} else {
		answers, _, err = l.dns.Addrs(ctx, question(a, l.Zone))
	}
	switch {
	case host.IsNotFound(err):
		return false, nil
	case err != nil:
		return false, silence{errNoAnswer} // the resolver's error would contain the zone
	}
	return read(answers, l.count)
}
