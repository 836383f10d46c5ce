package cache

import (
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/filter/lists"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// newTestCache returns a Cache over empty lists, and a function that modifies the lists.
func newTestCache(t testing.TB) (*Cache, func(...lists.Item)) {
	var version atomic.Uint64
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 16 << 20, MemTableBytes: 16 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return New(lists.Reader{R: db}, version.Load), func(items ...lists.Item) {
		tx := db.Begin()
		if _, err := (lists.Put{Items: items}).Apply(tx, 1, func(mail.Login, mail.Domain) error { return nil }); err != nil {
			t.Error(err)
		}
		if err := tx.Commit(); err != nil {
			t.Error(err)
		}
		version.Add(1)
	}
}

func TestAChangeCountsForTheNextMessage(t *testing.T) {
	c, put := newTestCache(t)
	lookup := func(login mail.Login) string {
		a, err := c.Lookup(t.Context(), login, lists.Query{Sender: "a@x.example", Client: netip.MustParseAddr("192.0.2.1")})
		if err != nil {
			t.Fatal(err)
		}
		if a.Entry == nil {
			return ""
		}
		return a.Entry.Key().String()
	}
	if got := lookup("jansen"); got != "" {
		t.Error(got)
	}
	put(lists.Item{Entry: lists.Entry{Pattern: "x.example"}})
	if got := lookup("jansen"); got != "x.example" {
		t.Error(got)
	}
	put(lists.Item{Entry: lists.Entry{Pattern: "192.0.2.0/24", Account: "jansen"}})
	if got := lookup("jansen") + ", " + lookup("piet") + ", " + lookup(""); got != "192.0.2.0/24 for account jansen, x.example, x.example" {
		t.Error(got)
	}
	put(lists.Item{Entry: lists.Entry{Pattern: "x.example"}, Remove: true}, lists.Item{Entry: lists.Entry{Pattern: "192.0.2.0/24", Account: "jansen"}, Remove: true})
	if got := lookup("jansen"); got != "" {
		t.Error(got)
	}
}

func TestConcurrentLookupsAndUpdates(t *testing.T) {
	c, put := newTestCache(t)
	put(lists.Item{Entry: lists.Entry{Pattern: "x.example"}})
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for j := range 200 {
				if i == 0 && j%10 == 0 {
					put(lists.Item{Entry: lists.Entry{Pattern: lists.Pattern(fmt.Sprintf("s%d.example", j)), Account: "jansen"}})
				}
				if a, err := c.Lookup(t.Context(), "jansen", lists.Query{Sender: "a@x.example"}); err != nil || !a.Blocked() {
					t.Errorf("%+v, %v", a, err)
				}
			}
		})
	}
	wg.Wait()
}

// BenchmarkLookup measures the cost per message with lists of the maximum size, and the time to load them.
func BenchmarkLookup(b *testing.B) {
	c, put := newTestCache(b)
	for _, login := range []mail.Login{"", "jansen"} {
		limit := lists.MaxProviderEntries
		if login != "" {
			limit = lists.MaxAccountEntries
		}
		for i := 0; i < limit; i += lists.MaxBatch {
			var items []lists.Item
			for j := range lists.MaxBatch {
				pattern := fmt.Sprintf("s%d@example%d.net", i, j)
				if j%2 == 0 {
					pattern = fmt.Sprintf("10.%d.%d.0/%d", i/lists.MaxBatch, j%250, 20+j%12)
				}
				items = append(items, lists.Item{Entry: lists.Entry{Account: login, Pattern: lists.Pattern(pattern), Reason: "sends what nobody wants"}})
			}
			put(items...)
		}
	}
	q := lists.Query{Client: netip.MustParseAddr("192.0.2.1"), Sender: "anna@mail.example.net", Domain: "jansen.example"}
	start := time.Now()
	if _, err := c.Lookup(b.Context(), "jansen", q); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms-to-read")
	b.ReportAllocs()
	for b.Loop() {
		if _, err := c.Lookup(b.Context(), "jansen", q); err != nil {
			b.Fatal(err)
		}
	}
}
