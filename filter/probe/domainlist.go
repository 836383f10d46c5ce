package probe

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"bsmtpd/filter/links"
	"bsmtpd/host"
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
)

// Limits of domain list queries.
const (
	// MaxDomainQueries is the number of domains that one message may query at each list. Cached results are free.
	MaxDomainQueries = 30

	// Host names have limits of their own, so that they cannot displace domains.
	maxHostQueries = 10 // per message and list; cached results are free

	maxQueryNameBytes = 253 // RFC 1035 section 2.3.4

	maxParallelQueries = 10 // per message and list
	domainCacheTTL     = 2 * time.Minute
	maxCachedDomains   = 20_000 // per list and cache generation
)

// DomainQuery is a domain to look up.
type DomainQuery struct {
	Name string // a registrable domain in ASCII, or the IPv4 address in a link
	Link bool   // the message links to it

	Hosts []string // host names under Name that the message links to, in order of importance
}

// DomainHit is the listing of a domain in one list.
type DomainHit struct {
	Name     string // the DomainQuery's
	Host     string // one of its Hosts, if the listing was found under that name
	List     string // display name
	Category string // such as "phishing"; empty if the list has no categories
	Score    float64
	LinkOnly bool // the listing applies to links, but not to senders
}

// DomainLists looks up domains in the configured DNS blocklists. A list is skipped while it fails its health check.
type DomainLists struct {
	dns      host.DNS // the default resolver
	log      *slog.Logger
	answers  *prometheus.CounterVec
	disabled *prometheus.GaugeVec
	slots    chan struct{} // holds an element for each running query
	changed  chan struct{} // capacity 1; signaled when new lists need a health check

	mu     sync.Mutex // guards the fields below
	config Config
	lists  []*domainList
}

// domainList is one configured list, with its health and cache.
type domainList struct {
	DomainListConfig // Name and Type are set
	dns              host.DNS
	codes            []netip.Prefix
	cache            *lru.Cache[string, listing] // by queryKey

	mu        sync.Mutex // guards the fields below; never held during a DNS query
	broken    bool
	nextCheck time.Time
}

// NewDomainLists returns a DomainLists without lists. It uses dns unless the configuration specifies a resolver.
func NewDomainLists(dns host.DNS, log *slog.Logger, m *metric.Registry) *DomainLists {
	return &DomainLists{dns: dns, log: log, slots: make(chan struct{}, maxLookups), changed: make(chan struct{}, 1),
		answers:  m.CounterVec("dnsbl_domain_lookups_total", "Queries to domain blocklists, by list and outcome: listed, clean, error (invalid response) or silent (timeout).", "list", "outcome"),
		disabled: m.GaugeVec("dnsbl_domain_disabled", "1 if the domain blocklist is disabled because it failed its health check. See the log for the reason.", "list")}
}

// SetConfig replaces the lists, unless their settings are unchanged.
func (d *DomainLists) SetConfig(cfg Config) error {
	dns, err := cfg.DNS(d.dns)
	if err != nil {
		return err
	}
	var common Config
	for i := range cfg.Domains {
		common.DNSBL = append(common.DNSBL, cfg.Domains[i].asDNSBL())
	}
	var lists []*domainList
	for i, named := range common.namedLists() {
		l := &domainList{DomainListConfig: cfg.Domains[i], dns: dns, cache: lru.New[string, listing](maxCachedDomains)}
		l.Name, l.Type = named.Name, l.listType()
		if l.codes, err = named.returnCodes(); err != nil {
			return err
		}
		lists = append(lists, l)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !reflect.DeepEqual(cfg.Domains, d.config.Domains) || !slices.Equal(cfg.Resolver, d.config.Resolver) {
		d.config, d.lists = cfg, lists
		d.disabled.Reset()
	}
	for _, l := range d.lists { // the operator may have reloaded after fixing a problem
		l.scheduleCheck(0)
	}
	select {
	case d.changed <- struct{}{}:
	default:
	}
	return nil
}

func (d *DomainLists) currentLists() []*domainList {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lists
}

// Lookup returns the listings of the domains, the highest score first. The domains must be distinct and in order of
// importance, because each list gets only MaxDomainQueries queries. A domain without an answer within three seconds
// counts as not listed.
func (d *DomainLists) Lookup(ctx context.Context, domains []DomainQuery) []DomainHit {
	ctx, cancel := context.WithTimeout(ctx, dnsblTimeout)
	defer cancel()
	lists := d.currentLists()
	perList := make([][]DomainHit, len(lists))
	var wg sync.WaitGroup
	for i, l := range lists {
		wg.Go(func() { perList[i] = d.lookupIn(ctx, l, domains) })
	}
	wg.Wait()
	hits := slices.Concat(perList...)
	slices.SortStableFunc(hits, func(a, b DomainHit) int { return cmp.Compare(b.Score, a.Score) })
	return hits
}

// lookupIn returns the listings of the domains in one list.
func (d *DomainLists) lookupIn(ctx context.Context, l *domainList, domains []DomainQuery) (hits []DomainHit) {
	if l.isBroken() {
		return nil
	}
	var group errgroup.Group
	group.SetLimit(maxParallelQueries)
	start := func(name string, remaining *int, result *listing) {
		key, ok := l.queryKey(name)
		if !ok || len(key)+len(".")+len(l.Zone) > maxQueryNameBytes {
			return
		}
		if *result, ok = l.cache.Get(key); !ok && *remaining > 0 {
			*remaining--
			group.Go(func() error { *result = d.query(ctx, l, key); return nil })
		}
	}
	listings := make([]struct {
		domain listing
		hosts  [links.MaxHostsPerDomain]listing
	}, len(domains))
	domainQueries, hostQueries := MaxDomainQueries, maxHostQueries
	for i, q := range domains {
		start(q.Name, &domainQueries, &listings[i].domain)
	}
	// Spamhaus DBL lists abused sites by host name. The other lists specify queries for the registrable domain.
	for n := 0; n < links.MaxHostsPerDomain && l.Type == typeDBL; n++ { // every domain's first host precedes any second one
		for i, q := range domains {
			if n < len(q.Hosts) {
				start(q.Hosts[n], &hostQueries, &listings[i].hosts[n])
			}
		}
	}
	group.Wait()
	for i, q := range domains {
		found, host := listings[i].domain, ""
		for n, h := range listings[i].hosts { // a listed domain also matches its hosts, and must count only once
			if h.share > found.share {
				found, host = h, q.Hosts[n]
				found.linksOnly = true
			}
		}
		if found.share > 0 && (q.Link || !found.linksOnly) {
			hits = append(hits, DomainHit{q.Name, host, l.Name, found.category, l.Score * found.share, found.linksOnly})
		}
	}
	return hits
}

// queryKey returns the labels that precede the zone in the query for name. It returns false for an IP address, unless
// the list is known to contain addresses: Spamhaus DBL answers such a query with an error code.
func (l *domainList) queryKey(name string) (string, bool) {
	a, err := netip.ParseAddr(name)
	if err != nil {
		return strings.Clone(name), true // the cache keeps the key, and name may be part of a message's text
	}
	return strings.TrimSuffix(queryName(a, ""), "."), l.Type == typeSURBL || l.Type == typeURIBL
}

// query looks up one key and caches the result. A failure counts as not listed, and advances the health check.
func (d *DomainLists) query(ctx context.Context, l *domainList, key string) listing {
	select {
	case d.slots <- struct{}{}:
		defer func() { <-d.slots }()
	case <-ctx.Done():
		return listing{}
	}
	found, _, err := l.lookup(ctx, key)
	if err == nil && found.share > 0 { // the list may have shut down since its health check
		err = l.checkUnlisted(ctx, uncachedTestName())
	}
	outcome := "clean"
	switch {
	case isNoResponse(err):
		outcome = "silent"
	case err != nil:
		outcome = "error"
	case found.share > 0:
		outcome = "listed"
	}
	d.answers.WithLabelValues(l.Name, outcome).Inc()
	if err != nil {
		l.scheduleCheck(0)
		return listing{}
	}
	l.cache.PutFor(key, found, domainCacheTTL)
	return found
}

// lookup returns the strongest listing of a key that counts, and whether the list has any entry for it.
func (l *domainList) lookup(ctx context.Context, key string) (strongest listing, exists bool, err error) {
	answers, err := queryListings(ctx, l.dns, key+"."+l.Zone, nil)
	if errors.Is(err, errNeverListed) && listBits[l.Type] != nil {
		err = refusedError(neverListed)
	}
	for _, a := range answers {
		found, err := decodeListing(l.Type, a, byte(l.Mask))
		if err != nil {
			return listing{}, false, err
		}
		if found.share > strongest.share && (len(l.codes) == 0 || matchesCode(l.codes, a)) {
			strongest = found
		}
	}
	return strongest, len(answers) > 0, err
}
