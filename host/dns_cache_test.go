package host

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

func TestDNSCacheLimitsTheTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache, key := newDNSCache(), newCacheKey("d.example.", dns.TypeMX)
		cache.put(key, lookupResult{records: []dns.RR{parseRR(t, "d.example. 300 IN MX 10 mail.example.")}})
		time.Sleep(maxCacheTTL - 1)
		if _, ok := cache.Get(key); !ok {
			t.Error("the answer expires before maxCacheTTL")
		}
		time.Sleep(time.Nanosecond)
		if _, ok := cache.Get(key); ok {
			t.Error("the answer is cached for longer than maxCacheTTL")
		}
	})
}
