package probe

import (
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/metric"
)

func TestDomainListCodes(t *testing.T) {
	for _, c := range []struct {
		zone, answer string
		mask         byte
		want         string
	}{
		{"dbl.spamhaus.org", "127.0.1.2", 0, "{spam 1 false}"},
		{"key.dbl.dq.spamhaus.net.", "127.0.1.103", 0, "{abused redirector 0.1 true}"},
		{"dbl.spamhaus.org", "127.0.1.255", 0, "error"},
		{"multi.surbl.org", "127.0.0.136", 0, "{phishing 1 false}"},
		{"multi.surbl.org", "127.0.0.136", 128, "{abused site 0.3 true}"},
		{"multi.surbl.org", "127.0.0.36", 0, "{ 0 false}"},
		{"multi.uribl.com", "127.0.0.14", 0, "{spam 1 false}"},
		{"multi.uribl.com", "127.0.0.255", 2, "error"},
		{"uribl.lists.example", "127.0.0.3", 0, "{ 1 false}"},
		{"uribl.lists.example", "127.0.0.3", 4, "{ 0 false}"},
	} {
		found, err := decodeListing((&DomainListConfig{Zone: c.zone}).listType(), netip.MustParseAddr(c.answer), c.mask)
		got := fmt.Sprint(found)
		if err != nil {
			got = "error"
		}
		if got != c.want {
			t.Errorf("%s from %s with mask %d: %s, want %s", c.answer, c.zone, c.mask, got, c.want)
		}
	}
}

// runDomainList runs test with one list of the given type, in the zone list.example, which contains bad.test.
func runDomainList(t *testing.T, listType, code string, test func(*testing.T, *DomainLists, *fakeZones, *logBuffer)) {
	synctest.Test(t, func(t *testing.T) {
		zones := &fakeZones{records: map[string]string{"test.list.example": code, "bad.test.list.example": code}, hanging: map[string]bool{}}
		var log logBuffer
		d := NewDomainLists(zones, slog.New(slog.NewTextHandler(&log, nil)), metric.New())
		if err := d.SetConfig(Config{Domains: []DomainListConfig{{Zone: "list.example", Type: listType, Score: 6}}}); err != nil {
			t.Fatal(err)
		}
		go d.Run(t.Context())
		synctest.Wait()
		test(t, d, zones, &log)
	})
}

func TestFailingDomainListCountsForNothing(t *testing.T) {
	for want, fail := range map[string]func(*fakeZones){
		"blocks your DNS resolver": func(z *fakeZones) { z.swap(map[string]string{"*.list.example": "127.255.255.254"}) },
		"127.0.0.1, which means":   func(z *fakeZones) { z.swap(map[string]string{"*.list.example": "127.0.0.1"}) },
		"over its quota":           func(z *fakeZones) { z.swap(map[string]string{"*.list.example": "127.0.0.255"}) },
		"matches every domain":     func(z *fakeZones) { z.set("*.list.example", "127.0.0.2") },
		"no DNS response":          func(z *fakeZones) { z.hang("list.example") },
	} {
		runDomainList(t, typeURIBL, "127.0.0.2", func(t *testing.T, d *DomainLists, zones *fakeZones, log *logBuffer) {
			fail(zones)
			start := time.Now()
			if hits := d.Lookup(t.Context(), []DomainQuery{{Name: "bad.test"}}); len(hits) != 0 || time.Since(start) > dnsblTimeout {
				t.Errorf("%s: %v after %s", want, hits, time.Since(start))
			}
			time.Sleep(2 * healthCheckRetry)
			synctest.Wait()
			if !d.lists[0].isBroken() || !strings.Contains(log.String(), want) {
				t.Errorf("%s: the list is not disabled; the log has %q", want, log.String())
			}
		})
	}
}

func TestWildcardIsNoticedDespiteResolverCache(t *testing.T) {
	runDomainList(t, typeURIBL, "127.0.0.2", func(t *testing.T, d *DomainLists, zones *fakeZones, _ *logBuffer) {
		zones.set("*.list.example", "127.0.0.2")
		zones.set("invalid.list.example", " ") // the resolver has cached the empty answer to the health check
		if hits := d.Lookup(t.Context(), []DomainQuery{{Name: "good.test"}}); len(hits) != 0 {
			t.Error(hits)
		}
	})
}

func TestDomainListRecovers(t *testing.T) {
	runDomainList(t, typeDBL, "127.0.1.2", func(t *testing.T, d *DomainLists, zones *fakeZones, _ *logBuffer) {
		records := zones.swap(map[string]string{})
		for _, wantBroken := range []bool{true, false} {
			time.Sleep(healthCheckInterval + healthCheckRetry)
			synctest.Wait()
			zones.swap(records)
			if hits := d.Lookup(t.Context(), []DomainQuery{{Name: "bad.test"}}); (len(hits) == 0) != wantBroken {
				t.Errorf("broken %t: %v", wantBroken, hits)
			}
		}
	})
}

func TestDomainQueriesAreLimitedAndCached(t *testing.T) {
	runDomainList(t, typeDBL, "127.0.1.2", func(t *testing.T, d *DomainLists, zones *fakeZones, _ *logBuffer) {
		domains := []DomainQuery{{Name: "192.0.2.9", Link: true}} // not for this type of list
		for i := range MaxDomainQueries {
			domains = append(domains, DomainQuery{Name: fmt.Sprintf("h%d.test", i)})
		}
		domains = append(domains, DomainQuery{Name: "bad.test"})
		for i, want := range []struct{ queries, hits int }{{MaxDomainQueries, 0}, {2, 1}, {0, 1}, {MaxDomainQueries, 0}} {
			if i == 3 {
				time.Sleep(2 * domainCacheTTL)
			}
			before := len(zones.queries())
			hits := d.Lookup(t.Context(), domains)
			if n := len(zones.queries()) - before; n != want.queries || len(hits) != want.hits {
				t.Errorf("message %d: %d queries and hits %v, want %+v", i, n, hits, want)
			}
		}
	})
}

func TestAddressInLinkIsReversed(t *testing.T) {
	runDomainList(t, typeSURBL, "127.0.0.64", func(t *testing.T, d *DomainLists, zones *fakeZones, _ *logBuffer) {
		zones.set("9.2.0.192.list.example", "127.0.0.16")
		if got := fmt.Sprint(d.Lookup(t.Context(), []DomainQuery{{Name: "192.0.2.9", Link: true}})); got != "[{192.0.2.9  list.example malware 6 false}]" {
			t.Error(got)
		}
	})
}

func TestDomainListSettingsAreChecked(t *testing.T) {
	for want, l := range map[string]DomainListConfig{
		"zone: not a valid":           {Zone: "dbl", Score: 1},
		"zone: duplicate":             {Zone: "One.example.", Score: 1},
		"name: duplicate":             {Zone: "two.example", Name: "one", Score: 1},
		"zone: this list contains IP": {Zone: "key.zen.dq.spamhaus.net.", Score: 1},
		"return_codes: Spamhaus DBL":  {Zone: "dbl.spamhaus.org", Score: 1, ReturnCodes: []string{"127.0.0.2"}},
		"type:":                       {Zone: "two.example", Type: "rbl", Score: 1},
		"score:":                      {Zone: "two.example"},
		"mask:":                       {Zone: "two.example", Score: 1, Mask: 256},
		"return_codes:":               {Zone: "two.example", Score: 1, ReturnCodes: []string{"2"}},
	} {
		c := Config{Domains: []DomainListConfig{{Zone: "one.example", Name: "one", Score: 1}, l}}
		if errs := c.checkDomainLists(); len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), "dnsbl_domains[1]."+want) {
			t.Errorf("%v, want %s", errs, want)
		}
	}
}

func TestDomainListAmongAddressListsIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, log := startDNSBL(t, newFakeZones(), DNSBLConfig{Zone: "dbl.spamhaus.org", Weight: 1})
		if got := log.drain(); !strings.Contains(got, "move it to filter.lookups.dnsbl_domains") {
			t.Error(got)
		}
	})
}

func TestOnlyDBLIsQueriedForHosts(t *testing.T) {
	domains := []DomainQuery{{Name: "shop.test", Link: true, Hosts: []string{"www.shop.test", "old.shop.test"}}, {Name: "bad.test", Link: true, Hosts: []string{"www.bad.test"}}}
	for _, c := range [][3]string{
		{typeDBL, "127.0.1.104", "[{shop.test old.shop.test list.example abused site 3 true} {bad.test  list.example abused site 3 true}]"},
		{typeURIBL, "127.0.0.2", "[{bad.test  list.example spam 6 false}]"},
	} {
		runDomainList(t, c[0], c[1], func(t *testing.T, d *DomainLists, zones *fakeZones, _ *logBuffer) {
			zones.set("old.shop.test.list.example", c[1])
			zones.set("www.bad.test.list.example", c[1])
			if got := fmt.Sprint(d.Lookup(t.Context(), domains)); got != c[2] {
				t.Errorf("%s: %s, want %s", c[0], got, c[2])
			}
		})
	}
}

func TestHostsDoNotDisplaceOtherDomains(t *testing.T) {
	runDomainList(t, typeDBL, "127.0.1.2", func(t *testing.T, d *DomainLists, zones *fakeZones, _ *logBuffer) {
		zones.set("a.h9.test.list.example", "127.0.1.104")
		var domains []DomainQuery
		for i := range MaxDomainQueries - 1 {
			name := fmt.Sprintf("h%d.test", i)
			domains = append(domains, DomainQuery{Name: name, Link: true, Hosts: []string{"a." + name, "b." + name, "c." + name}})
		}
		before := len(zones.queries())
		hits := d.Lookup(t.Context(), append(domains, DomainQuery{Name: "bad.test"}))
		// Each listing causes one more query, which checks the list.
		if n := len(zones.queries()) - before; len(hits) != 2 || n != MaxDomainQueries+maxHostQueries+2 {
			t.Errorf("%d queries and hits %v", n, hits)
		}
	})
}
