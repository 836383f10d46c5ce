package ippool

import (
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"
)

var now = time.Date(2030, 5, 1, 12, 0, 0, 0, time.UTC)

func testAddr(addr string, opts ...func(*Address)) Address {
	a := Address{Addr: netip.MustParseAddr(addr), Name: "out.example.net", Weight: 1, Purpose: PurposeBoth}
	for _, c := range opts {
		c(&a)
	}
	return a
}

func withFault(f Fault) func(*Address)     { return func(a *Address) { a.Fault = f } }
func withPurpose(p Purpose) func(*Address) { return func(a *Address) { a.Purpose = p } }
func withWeight(w float64) func(*Address)  { return func(a *Address) { a.Weight = w } }
func daysOld(days int) func(*Address) {
	return func(a *Address) { a.WarmUpStart = now.AddDate(0, 0, -days) }
}

// distribution returns each IPv4 address's share of the mail from 20,000 customers to one domain.
func distribution(addrs ...Address) map[string]float64 {
	c := NewSelector(now, addrs)
	out := map[string]float64{}
	for i := range 20_000 {
		if v4, _ := c.Pick("gmail.com", fmt.Sprint("customer", i), false); v4 != nil {
			out[v4.Addr.String()] += 1. / 20_000
		}
	}
	return out
}

func checkDistribution(t *testing.T, got map[string]float64, want map[string]float64) {
	t.Helper()
	for a, w := range want {
		if math.Abs(got[a]-w) > 0.015 {
			t.Errorf("%s carries %.3f of the mail, want %.3f", a, got[a], w)
		}
	}
	if len(got) > len(want) {
		t.Errorf("others carry mail, too: %v", got)
	}
}

func TestMailIsSpreadByWeight(t *testing.T) {
	checkDistribution(t, distribution(testAddr("192.0.2.1"), testAddr("192.0.2.2"), testAddr("192.0.2.3", withWeight(2))),
		map[string]float64{"192.0.2.1": 0.25, "192.0.2.2": 0.25, "192.0.2.3": 0.5})
}

func TestANewAddressGrowsOverWeeks(t *testing.T) {
	last := 0.0
	for days := range 30 {
		c := NewSelector(now, []Address{testAddr("192.0.2.1"), testAddr("192.0.2.2", daysOld(days))})
		share := c.Share(netip.MustParseAddr("192.0.2.2"), false)
		if share < last || last > 0 && share > 1.3*last {
			t.Errorf("after %d days it carries %.4f, the day before %.4f", days, share, last)
		}
		last = share
	}
	if last != 0.5 {
		t.Errorf("in the end it carries %.3f, not half", last)
	}
	checkDistribution(t, distribution(testAddr("192.0.2.1"), testAddr("192.0.2.2", daysOld(0))), map[string]float64{"192.0.2.1": 0.992, "192.0.2.2": 0.008})
	if c := NewSelector(now, []Address{testAddr("192.0.2.1"), testAddr("192.0.2.2", daysOld(-5))}); c.Share(netip.MustParseAddr("192.0.2.2"), false) > 0.01 {
		t.Error("an address whose day is to come carries more than on its first day")
	}
}

func TestARetryLeavesFromTheSameAddress(t *testing.T) {
	addrs := []Address{testAddr("192.0.2.1"), testAddr("192.0.2.2"), testAddr("192.0.2.3"), testAddr("2001:db8::1"), testAddr("2001:db8::2")}
	before := NewSelector(now, addrs)
	addrs[2].Fault = Blocklisted
	after := NewSelector(now, addrs)
	moved := 0
	for i := range 1000 {
		sender := fmt.Sprint("customer", i)
		a, a6 := before.Pick("example.org", sender, false)
		b, b6 := after.Pick("example.org", sender, false)
		switch {
		case a.Addr == b.Addr && a6.Addr != b6.Addr:
			t.Fatal("the IPv6 address changed without a reason")
		case a.Addr != b.Addr && a.Addr != netip.MustParseAddr("192.0.2.3"):
			t.Fatalf("%s moved from %s to %s, though nothing is wrong there", sender, a.Addr, b.Addr)
		case a.Addr != b.Addr:
			moved++
		}
	}
	if moved < 250 || moved > 420 {
		t.Errorf("%d of 1000 moved, not a third", moved)
	}
}

func TestForwardsLeaveFromAddressesOfTheirOwn(t *testing.T) {
	c := NewSelector(now, []Address{testAddr("192.0.2.1", withPurpose(PurposeOwn)), testAddr("192.0.2.2", withPurpose(PurposeForwards)), testAddr("192.0.2.3", withPurpose(PurposeOwn), withFault(BadReverseDNS))})
	own, _ := c.Pick("example.org", "jansen", false)
	forwarded, _ := c.Pick("example.org", "jansen", true)
	if own.Addr.String() != "192.0.2.1" || forwarded.Addr.String() != "192.0.2.2" {
		t.Errorf("own mail leaves from %s, forwards from %s", own.Addr, forwarded.Addr)
	}
	if s := c.Share(own.Addr, true); s != 0 {
		t.Errorf("the address for own mail carries %.2f of the forwards", s)
	}
}

func TestFaultyAddressesAreExcludedUnlessNeeded(t *testing.T) {
	for name, c := range map[string]struct {
		addrs []Address
		want  string // addresses in use
	}{
		"one is listed":                                {[]Address{testAddr("192.0.2.1"), testAddr("192.0.2.2", withFault(Blocklisted))}, "[192.0.2.1]"},
		"all are listed":                               {[]Address{testAddr("192.0.2.1", withFault(Blocklisted)), testAddr("192.0.2.2", withFault(Blocklisted))}, "[192.0.2.1 192.0.2.2]"},
		"one is listed, one has a wrong name":          {[]Address{testAddr("192.0.2.1", withFault(BadReverseDNS)), testAddr("192.0.2.2", withFault(Blocklisted))}, "[192.0.2.2]"},
		"the only one is not of this machine":          {[]Address{testAddr("192.0.2.1", withFault(NotLocal))}, "[192.0.2.1]"},
		"a new one cannot carry everything":            {[]Address{testAddr("192.0.2.1", withFault(Blocklisted)), testAddr("192.0.2.2", daysOld(3))}, "[192.0.2.1 192.0.2.2]"},
		"a new one cannot replace a non-local address": {[]Address{testAddr("192.0.2.1", withFault(NotLocal)), testAddr("192.0.2.2", daysOld(3))}, "[192.0.2.2]"},
		"mail waits rather than leave by a wrong IPv6": {[]Address{testAddr("192.0.2.1"), testAddr("2001:db8::1", withFault(BadReverseDNS))}, "[192.0.2.1]"},
		"where there is only that it leaves":           {[]Address{testAddr("2001:db8::1", withFault(BadReverseDNS))}, "[2001:db8::1]"},
	} {
		var used []netip.Addr
		selector := NewSelector(now, c.addrs)
		for _, a := range c.addrs {
			if selector.Share(a.Addr, false) > 0 {
				used = append(used, a.Addr)
			}
		}
		if fmt.Sprint(used) != c.want {
			t.Errorf("%s: %v are in use, want %s", name, used, c.want)
		}
	}
}
