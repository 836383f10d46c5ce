package ippool

import (
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"
)

var now = time.Date(2030, 5, 1, 12, 0, 0, 0, time.UTC)

func at(addr string, change ...func(*Address)) Address {
	a := Address{Addr: netip.MustParseAddr(addr), Name: "out.example.net", Weight: 1, For: Both}
	for _, c := range change {
		c(&a)
	}
	return a
}

func with(f Fault) func(*Address)     { return func(a *Address) { a.Fault = f } }
func only(p Purpose) func(*Address)   { return func(a *Address) { a.For = p } }
func weighs(w float64) func(*Address) { return func(a *Address) { a.Weight = w } }
func daysOld(days int) func(*Address) { return func(a *Address) { a.Since = now.AddDate(0, 0, -days) } }

// spread sends the mail of 20000 customers to one large domain.
func spread(all ...Address) map[string]float64 {
	c := Choose(now, all)
	out := map[string]float64{}
	for i := range 20_000 {
		if v4, _ := c.Pick("gmail.com", fmt.Sprint("customer", i), false); v4 != nil {
			out[v4.Addr.String()] += 1. / 20_000
		}
	}
	return out
}

func near(t *testing.T, got map[string]float64, want map[string]float64) {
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
	near(t, spread(at("192.0.2.1"), at("192.0.2.2"), at("192.0.2.3", weighs(2))),
		map[string]float64{"192.0.2.1": 0.25, "192.0.2.2": 0.25, "192.0.2.3": 0.5})
}

func TestANewAddressGrowsOverWeeks(t *testing.T) {
	last := 0.0
	for days := range 30 {
		c := Choose(now, []Address{at("192.0.2.1"), at("192.0.2.2", daysOld(days))})
		share := c.Share(netip.MustParseAddr("192.0.2.2"), false)
		if share < last || last > 0 && share > 1.3*last {
			t.Errorf("after %d days it carries %.4f, the day before %.4f", days, share, last)
		}
		last = share
	}
	if last != 0.5 {
		t.Errorf("in the end it carries %.3f, not half", last)
	}
	near(t, spread(at("192.0.2.1"), at("192.0.2.2", daysOld(0))), map[string]float64{"192.0.2.1": 0.992, "192.0.2.2": 0.008})
	if c := Choose(now, []Address{at("192.0.2.1"), at("192.0.2.2", daysOld(-5))}); c.Share(netip.MustParseAddr("192.0.2.2"), false) > 0.01 {
		t.Error("an address whose day is to come carries more than on its first day")
	}
}

func TestARetryLeavesFromTheSameAddress(t *testing.T) {
	all := []Address{at("192.0.2.1"), at("192.0.2.2"), at("192.0.2.3"), at("2001:db8::1"), at("2001:db8::2")}
	before := Choose(now, all)
	all[2].Fault = Listed
	after := Choose(now, all)
	moved := 0
	for i := range 1000 {
		who := fmt.Sprint("customer", i)
		a, a6 := before.Pick("example.org", who, false)
		b, b6 := after.Pick("example.org", who, false)
		switch {
		case a.Addr == b.Addr && a6.Addr != b6.Addr:
			t.Fatal("the IPv6 address changed without a reason")
		case a.Addr != b.Addr && a.Addr != netip.MustParseAddr("192.0.2.3"):
			t.Fatalf("%s moved from %s to %s, though nothing is wrong there", who, a.Addr, b.Addr)
		case a.Addr != b.Addr:
			moved++
		}
	}
	if moved < 250 || moved > 420 {
		t.Errorf("%d of 1000 moved, not a third", moved)
	}
}

func TestForwardsLeaveFromAddressesOfTheirOwn(t *testing.T) {
	c := Choose(now, []Address{at("192.0.2.1", only(Own)), at("192.0.2.2", only(Forwards)), at("192.0.2.3", only(Own), with(Misnamed))})
	own, _ := c.Pick("example.org", "jansen", false)
	forwarded, _ := c.Pick("example.org", "jansen", true)
	if own.Addr.String() != "192.0.2.1" || forwarded.Addr.String() != "192.0.2.2" {
		t.Errorf("own mail leaves from %s, forwards from %s", own.Addr, forwarded.Addr)
	}
	if s := c.Share(own.Addr, true); s != 0 {
		t.Errorf("the address for own mail carries %.2f of the forwards", s)
	}
}

func TestWhatHasAFaultIsLeftOutButNeverTheLast(t *testing.T) {
	for name, c := range map[string]struct {
		all  []Address
		want string // addresses in use
	}{
		"one is listed":                                {[]Address{at("192.0.2.1"), at("192.0.2.2", with(Listed))}, "[192.0.2.1]"},
		"all are listed":                               {[]Address{at("192.0.2.1", with(Listed)), at("192.0.2.2", with(Listed))}, "[192.0.2.1 192.0.2.2]"},
		"one is listed, one has a wrong name":          {[]Address{at("192.0.2.1", with(Misnamed)), at("192.0.2.2", with(Listed))}, "[192.0.2.2]"},
		"the only one is not of this machine":          {[]Address{at("192.0.2.1", with(Absent))}, "[192.0.2.1]"},
		"a new one cannot carry everything":            {[]Address{at("192.0.2.1", with(Listed)), at("192.0.2.2", daysOld(3))}, "[192.0.2.1 192.0.2.2]"},
		"nor can it do so for one that is not here":    {[]Address{at("192.0.2.1", with(Absent)), at("192.0.2.2", daysOld(3))}, "[192.0.2.2]"},
		"mail waits rather than leave by a wrong IPv6": {[]Address{at("192.0.2.1"), at("2001:db8::1", with(Misnamed))}, "[192.0.2.1]"},
		"where there is only that it leaves":           {[]Address{at("2001:db8::1", with(Misnamed))}, "[2001:db8::1]"},
	} {
		var used []netip.Addr
		choice := Choose(now, c.all)
		for _, a := range c.all {
			if choice.Share(a.Addr, false) > 0 {
				used = append(used, a.Addr)
			}
		}
		if fmt.Sprint(used) != c.want {
			t.Errorf("%s: %v are in use, want %s", name, used, c.want)
		}
	}
}
