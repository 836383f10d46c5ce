package filter

import (
	"net/netip"
	"testing"
	"time"
)

func TestABucketFillsAgain(t *testing.T) {
	limiter, at := NewRateLimiter(), time.Unix(1e9, 0)
	r := Rate{Burst: 3, Refill: 60, Interval: time.Minute}
	a := netip.MustParseAddr("2001:db8::1")
	countAllowed := func(client netip.Addr) (n int) {
		for range 10 {
			if limiter.Allow(at, client, r) {
				n++
			}
		}
		return n
	}
	if n := countAllowed(a); n != 3 {
		t.Errorf("%d at once", n)
	}
	if n := countAllowed(netip.MustParseAddr("2001:db8::2")); n != 0 {
		t.Errorf("%d more from the sender's next address", n)
	}
	if n := countAllowed(netip.MustParseAddr("192.0.2.1")); n != 3 {
		t.Errorf("%d from another sender", n)
	}
	at = at.Add(2 * time.Second)
	if n := countAllowed(a); n != 2 {
		t.Errorf("%d after two seconds", n)
	}
	at = at.Add(-time.Hour) // setting the clock back neither adds nor removes tokens
	if n := countAllowed(a); n != 0 {
		t.Errorf("%d an hour ago", n)
	}
	at = at.Add(2 * time.Hour)
	if n := countAllowed(a); n != 3 {
		t.Errorf("%d after an hour", n)
	}
}

func TestLeastRecentBucketIsEvicted(t *testing.T) {
	limiter, at := NewRateLimiter(), time.Unix(1e9, 0)
	r := Rate{Burst: 1}
	client := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}) }
	for i := range MaxRateBuckets {
		limiter.Allow(at, client(i), r)
	}
	limiter.Allow(at, client(0), r)
	limiter.Allow(at, client(MaxRateBuckets), r)
	if len(limiter.buckets) != MaxRateBuckets || limiter.lru.Len() != MaxRateBuckets {
		t.Errorf("%d addresses are known; %d are the most", len(limiter.buckets), MaxRateBuckets)
	}
	if limiter.Allow(at, client(0), r) || !limiter.Allow(at, client(1), r) {
		t.Error("not the oldest was forgotten")
	}
}
