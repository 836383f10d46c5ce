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
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
)

// Limits and intervals of DNSBL queries.
const (
	dnsblTimeout        = 3 * time.Second // per list
	dnsblCacheTTL       = 5 * time.Minute
	maxCachedClients    = 50_000 // per cache generation
	maxLookups          = 500    // clients looked up concurrently
	healthCheckInterval = time.Hour
	healthCheckRetry    = time.Minute // after a health check got no answer
)

// Score is the combined DNSBL result for a client.
type Score struct {
	Sum        float64
	Lists      []string // display names of the matching lists
	AbuseLists []string // those of Lists whose listing is not merely a policy listing
	Unanswered int      // number of enabled lists that gave no valid answer
}

// DNSBL looks up clients in the configured DNS blocklists. A list is used only while it passes its health check.
type DNSBL struct {
	dns      host.DNS // the default resolver
	log      *slog.Logger
	answers  *prometheus.CounterVec
	disabled *prometheus.GaugeVec
	changed  chan struct{} // capacity 1; signaled when new lists need a health check

	mu       sync.Mutex // guards the fields below; never held during a DNS query
	lists    []*blockList
	inFlight int
	queries  *lru.Cache[netip.Addr, *dnsblQuery]
}

// blockList is one configured DNSBL and its health.
type blockList struct {
	DNSBLConfig
	dns         host.DNS
	codes       []netip.Prefix
	policyCodes []netip.Prefix
	health      [2]listHealth // for IPv4 and IPv6
	errorLogged bool          // the current error has been logged; guarded by DNSBL.mu
}

// listHealth is the result of querying a list's test points.
type listHealth uint8

const (
	listUntested listHealth = iota
	listHealthy
	listBroken      // it lists everything or nothing, or returns errors
	listUnsupported // it does not cover this address family
)

// dnsblQuery is a running or completed lookup of one client.
type dnsblQuery struct {
	done  chan struct{} // closed when score is set
	score Score
}

// NewDNSBL returns a DNSBL. It uses dns unless cfg specifies a resolver.
func NewDNSBL(cfg Config, dns host.DNS, log *slog.Logger, m *metric.Registry) (*DNSBL, error) {
	d := &DNSBL{dns: dns, log: log, changed: make(chan struct{}, 1),
		answers:  m.CounterVec("dnsbl_lookups_total", "DNSBL lookups of clients, by list and outcome: listed, clean, error (invalid response; see the log) or silent (timeout).", "list", "outcome"),
		disabled: m.GaugeVec("dnsbl_disabled", "1 if the DNSBL is disabled because it failed its hourly test. See the log for the reason.", "list")}
	return d, d.SetConfig(cfg)
}

// SetConfig replaces the lists and clears the cache.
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
		policyCodes, err := c.policyCodes()
		if err != nil {
			return err
		}
		lists = append(lists, &blockList{DNSBLConfig: c, dns: dns, codes: codes, policyCodes: policyCodes})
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

// clearCache drops all cached results. d.mu must be held.
func (d *DNSBL) clearCache() {
	d.queries = lru.New[netip.Addr, *dnsblQuery](maxCachedClients)
}

// Prefetch starts looking up a client in the background, so that the result is ready for Lookup.
func (d *DNSBL) Prefetch(client netip.Addr) { d.startQuery(client) }

// Lookup returns a client's DNSBL score. If ctx is done first, the client counts as not listed.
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

// startQuery returns the cached or running query for a client, or starts one. It returns nil if there is nothing to
// query.
func (d *DNSBL) startQuery(client netip.Addr) *dnsblQuery {
	client = client.Unmap().WithZone("")
	if !client.IsGlobalUnicast() || client.IsPrivate() { // DNSBLs cover only public addresses
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if q, ok := d.queries.Get(client); ok {
		return q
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
	d.queries.PutFor(client, q, dnsblCacheTTL)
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

// queryAll queries the lists concurrently and completes q.
func (d *DNSBL) queryAll(client netip.Addr, lists []*blockList, q *dnsblQuery) {
	ctx, cancel := context.WithTimeout(context.Background(), dnsblTimeout)
	defer cancel()
	outcomes, listings := make([]string, len(lists)), make([][]netip.Addr, len(lists))
	var wg sync.WaitGroup
	for i, l := range lists {
		wg.Go(func() { outcomes[i], listings[i] = d.queryList(ctx, l, client) })
	}
	wg.Wait()
	for i, l := range lists {
		d.answers.WithLabelValues(l.Name, outcomes[i]).Inc()
		switch outcomes[i] {
		case "listed":
			q.score.Sum += l.Weight
			q.score.Lists = append(q.score.Lists, l.Name)
			if l.isAbuseListing(listings[i]) {
				q.score.AbuseLists = append(q.score.AbuseLists, l.Name)
			}
		case "error", "silent":
			q.score.Unanswered++
		}
	}
	close(q.done)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inFlight--
}

// queryList queries one list and returns the outcome's metric label, with the answers that list the client. It logs
// the first of a series of invalid responses.
func (d *DNSBL) queryList(ctx context.Context, l *blockList, client netip.Addr) (outcome string, listings []netip.Addr) {
	listings, err := l.lookup(ctx, client)
	listed := len(listings) > 0
	if listed && err == nil { // the list may have shut down since its health check; resolvers cache this extra query
		var listsAll bool
		if listsAll, err = l.withAllCodes().isListed(ctx, testPoints[client.Is6()][1]); listsAll {
			err = errListsEverything
		}
	}
	if isNoResponse(err) {
		return "silent", nil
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
		return "error", nil
	case listed:
		return "listed", listings
	}
	return "clean", nil
}

// withAllCodes returns a copy of l for which every return code counts as a listing.
func (l *blockList) withAllCodes() *blockList {
	return &blockList{DNSBLConfig: l.DNSBLConfig, dns: l.dns}
}

// noResponseError reports that a DNSBL query got no answer.
type noResponseError struct{ error }

var errNoResponse = errors.New("no DNS response")

func isNoResponse(err error) bool { _, ok := err.(noResponseError); return ok }

// isListed reports whether the list contains an address.
func (l *blockList) isListed(ctx context.Context, a netip.Addr) (bool, error) {
	listings, err := l.lookup(ctx, a)
	return len(listings) > 0, err
}

// lookup returns the answers that list an address.
func (l *blockList) lookup(ctx context.Context, a netip.Addr) ([]netip.Addr, error) {
	return queryListings(ctx, l.dns, queryName(a, l.Zone), l.codes)
}

// queryListings queries a name in a list's zone, and returns the answers that match codes; see parseResponse.
func queryListings(ctx context.Context, resolver host.DNS, name string, codes []netip.Prefix) (answers []netip.Addr, err error) {
	if dns, ok := resolver.(host.DNS4); ok {
		answers, err = dns.Addrs4(ctx, name)
	} else {
		answers, _, err = resolver.Addrs(ctx, name)
	}
	switch {
	case host.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, noResponseError{errNoResponse} // the resolver's error would contain the zone
	}
	return parseResponse(answers, codes)
}
