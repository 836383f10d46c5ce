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
	dnsblTimeout        = 3 * time.Second // with one list
	dnsblCacheTTL       = 5 * time.Minute // an answer, and up to twice as long
	maxCachedClients    = 50_000          // clients, in each half of the memory
	maxLookups          = 500             // clients that are asked about at the same time
	healthCheckInterval = time.Hour
	healthCheckRetry    = time.Minute // a test that brought no answer
)

// Score is what the lists say of a client.
type Score struct {
	Sum        float64
	Lists      []string // the display names of the lists that have it
	Unanswered int      // lists that should have been asked, and gave no answer that counts
}

// DNSBL asks DNS block lists about clients. A list is asked once it has passed its test, and
// as long as it does.
type DNSBL struct {
	dns      host.DNS // the machine's
	log      *slog.Logger
	answers  *prometheus.CounterVec
	disabled *prometheus.GaugeVec
	changed  chan struct{} // 1 deep: there are other lists to be tested

	mu                sync.Mutex // guards the rest; nobody is asked under it
	lists             []*blockList
	inFlight          int
	current, previous map[netip.Addr]*dnsblQuery // of all that was asked since turned, and in the time before
	rotatedAt         time.Time
}

// blockList is one list, and how it is.
type blockList struct {
	DNSBLConfig
	dns         host.DNS
	codes       []netip.Prefix
	health      [2]listHealth // for IPv4 and IPv6
	errorLogged bool          // the log has been told; guarded by BlockLists.mu
}

// listHealth is what the test points have shown.
type listHealth uint8

const (
	listUntested listHealth = iota
	listHealthy
	listBroken      // it lists everything or nothing
	listUnsupported // it has no addresses of this family
)

// dnsblQuery is a question about a client, or its answer.
type dnsblQuery struct {
	done  chan struct{} // closed when score is there
	score Score
}

// NewDNSBL makes them. dns is asked where cfg names no server.
func NewDNSBL(cfg Config, dns host.DNS, log *slog.Logger, m *metric.Registry) (*DNSBL, error) {
	d := &DNSBL{dns: dns, log: log, changed: make(chan struct{}, 1),
		answers:  m.CounterVec("dnsbl_answers_total", "DNSBL lookups of clients, by list and outcome: listed, clean, error (invalid response; see the log) or silent (timeout).", "list", "outcome"),
		disabled: m.GaugeVec("dnsbl_off", "1 if the DNSBL is disabled because it failed its hourly test. See the log for the reason.", "list")}
	return d, d.SetConfig(cfg)
}

// SetConfig takes other lists. What was heard of the old ones is forgotten.
func (d *DNSBL) SetConfig(cfg Config) error {
	dns, err := cfg.DNS(d.dns)
	if err != nil {
		return err
	}
	var lists []*blockList
	for _, c := range cfg.namedLists() {
		codes, err := c.returnCodes()
		if err != nil {
			return err
		}
		lists = append(lists, &blockList{DNSBLConfig: c, dns: dns, codes: codes})
	}
	d.mu.Lock()
	d.lists = lists
	d.clearCache()
	d.mu.Unlock()
	d.disabled.Reset()
	select {
	case d.changed <- struct{}{}:
	default:
	}
	return nil
}

// clearCache drops all answers; b.mu is held.
func (d *DNSBL) clearCache() {
	d.current, d.previous, d.rotatedAt = map[netip.Addr]*dnsblQuery{}, nil, time.Now()
}

// Prefetch asks about a client behind the caller's back, so that Ask has the answer when it is wanted.
func (d *DNSBL) Prefetch(client netip.Addr) { d.startQuery(client) }

// Lookup says what the lists have on a client, at the latest when ctx ends. What is not answered by
// then counts as nothing.
func (d *DNSBL) Lookup(ctx context.Context, client netip.Addr) Score {
	q := d.startQuery(client)
	if q == nil {
		return Score{}
	}
	select {
	case <-q.done:
		return q.score
	case <-ctx.Done():
		return Score{Unanswered: 1}
	}
}

// startQuery finds the question about a client, or asks it; nil: nobody is asked.
func (d *DNSBL) startQuery(client netip.Addr) *dnsblQuery {
	client = client.Unmap().WithZone("")
	if !client.IsGlobalUnicast() || client.IsPrivate() { // no list has those
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); now.Sub(d.rotatedAt) >= dnsblCacheTTL || len(d.current) >= maxCachedClients {
		if now.Sub(d.rotatedAt) >= 2*dnsblCacheTTL {
			d.current = nil
		}
		d.previous, d.current, d.rotatedAt = d.current, map[netip.Addr]*dnsblQuery{}, now
	}
	for _, cache := range []map[netip.Addr]*dnsblQuery{d.current, d.previous} {
		if q := cache[client]; q != nil {
			return q
		}
	}
	var lists []*blockList
	for _, l := range d.lists {
		if l.health[familyIndex(client)] == listHealthy {
			lists = append(lists, l)
		}
	}
	if len(lists) == 0 {
		return nil
	}
	q := &dnsblQuery{done: make(chan struct{})}
	if d.inFlight >= maxLookups {
		q.score.Unanswered = len(lists)
		close(q.done)
		return q
	}
	d.current[client] = q
	d.inFlight++
	go d.queryAll(client, lists, q)
	return q
}

func familyIndex(a netip.Addr) int {
	if a.Is4() {
		return 0
	}
	return 1
}

// queryAll asks all lists at once.
func (d *DNSBL) queryAll(client netip.Addr, lists []*blockList, q *dnsblQuery) {
	ctx, cancel := context.WithTimeout(context.Background(), dnsblTimeout)
	defer cancel()
	outcomes := make([]string, len(lists))
	var wg sync.WaitGroup
	for i, l := range lists {
		wg.Go(func() { outcomes[i] = d.queryList(ctx, l, client) })
	}
	wg.Wait()
	for i, l := range lists {
		d.answers.WithLabelValues(l.Name, outcomes[i]).Inc()
		switch outcomes[i] {
		case "listed":
			q.score.Sum += l.Weight
			q.score.Lists = append(q.score.Lists, l.Name)
		case "error", "silent":
			q.score.Unanswered++
		}
	}
	close(q.done)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inFlight--
}

// queryList gives the outcome, and tells the log of a list that begins or ceases to answer nonsense.
func (d *DNSBL) queryList(ctx context.Context, l *blockList, client netip.Addr) string {
	listed, err := l.isListed(ctx, client)
	if listed && err == nil { // since its last test it may have closed down; name servers remember the answer to this
		var listsAll bool
		if listsAll, err = l.withAllCodes().isListed(ctx, testPoints[client.Is6()][1]); listsAll {
			err = errListsEverything
		}
	}
	if isNoResponse(err) {
		return "silent"
	}
	d.mu.Lock()
	first := err != nil && !l.errorLogged
	l.errorLogged = err != nil
	d.mu.Unlock()
	switch {
	case first:
		d.log.Error("ignoring invalid responses from a DNSBL", "list", l.Name, "error", err)
		fallthrough
	case err != nil:
		return "error"
	case listed:
		return "listed"
	}
	return "clean"
}

// withAllCodes is the list whatever its answers mean.
func (l *blockList) withAllCodes() *blockList {
	return &blockList{DNSBLConfig: l.DNSBLConfig, dns: l.dns}
}

// noResponseError is the error of a list that could not be asked.
type noResponseError struct{ error }

var errNoResponse = errors.New("no DNS response")

func isNoResponse(err error) bool { _, ok := err.(noResponseError); return ok }

// isListed asks the list about an address.
func (l *blockList) isListed(ctx context.Context, a netip.Addr) (bool, error) {
	var answers []netip.Addr
	var err error
	if dns, ok := l.dns.(host.DNS4); ok {
		answers, err = dns.Addrs4(ctx, queryName(a, l.Zone))
	} else {
		answers, _, err = l.dns.Addrs(ctx, queryName(a, l.Zone))
	}
	switch {
	case host.IsNotFound(err):
		return false, nil
	case err != nil:
		return false, noResponseError{errNoResponse} // the resolver's error would contain the zone
	}
	return parseResponse(answers, l.codes)
}
