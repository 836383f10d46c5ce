package host

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestRepeatedQueriesAreCached(t *testing.T) {
	var queries atomic.Int32
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		queries.Add(1)
		switch q.Name {
		case "customer.example.", "CUSTOMER.example.":
			m.Answer = []dns.RR{parseRR(t, "customer.example. 300 IN MX 10 mail.customer.example.")}
		case "moving.example.":
			m.Answer = []dns.RR{parseRR(t, "moving.example. 0 IN MX 10 mail.customer.example.")}
		}
	})
	for _, c := range []struct {
		domain string
		want   int32
	}{{"customer.example", 1}, {"moving.example", 3}, {"nothing.example", 3}} {
		queries.Store(0)
		for range 3 {
			if mx, _, err := r.MX(context.Background(), c.domain); (len(mx) == 1) != (c.domain != "nothing.example") || err != nil && !IsNotFound(err) {
				t.Errorf("%s: %v, %v", c.domain, mx, err)
			}
		}
		if n := queries.Load(); n != c.want {
			t.Errorf("%s was asked for %d times, not %d", c.domain, n, c.want)
		}
	}
	if _, _, err := r.MX(context.Background(), "CUSTOMER.example"); err != nil || queries.Load() != 3 {
		t.Errorf("a name in capitals is another: %v", err)
	}
}

func TestDNSCacheEvictsAndExpires(t *testing.T) {
	var cache dnsCache
	now := time.Unix(1_800_000_000, 0)
	q := func(i int) cacheKey { return newCacheKey(fmt.Sprintf("d%d.example.", i), dns.TypeMX) }
	res := lookupResult{records: []dns.RR{parseRR(t, "d.example. 300 IN MX 10 mail.example.")}}
	for i := range 5 * maxCacheEntries {
		cache.put(q(i), res, now)
	}
	if n := len(cache.current) + len(cache.previous); n > 2*maxCacheEntries {
		t.Errorf("%d answers are remembered", n)
	}
	last := q(5*maxCacheEntries - 1)
	if _, ok := cache.get(last, now.Add(maxCacheTTL-1)); !ok {
		t.Error("the last answer is forgotten at once")
	}
	if _, ok := cache.get(last, now.Add(maxCacheTTL)); ok {
		t.Error("it is remembered for too long")
	}
}
