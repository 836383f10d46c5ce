package monitor

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestAListedAddressIsTakenOutAndComesBack(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.update(func() { f.lists["192.0.2.1"] = []string{"zen.example"} })
		f.advance(16 * time.Minute)
		f.wantSources("192.0.2.2 192.0.2.3")
		if len(f.notices) != 1 || !strings.Contains(f.notices[0], "192.0.2.1: listed on DNSBLs: zen.example") {
			t.Errorf("operator notices = %q", f.notices)
		}
		f.update(func() { clear(f.lists); f.dnsblDown = true })
		f.advance(10 * time.Hour)
		f.wantSources("192.0.2.2 192.0.2.3") // a DNSBL outage does not count as delisting
		f.update(func() { f.dnsblDown = false })
		f.advance(5 * time.Hour)
		f.wantSources("192.0.2.2 192.0.2.3")
		f.advance(2 * time.Hour)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
		f.update(func() { f.lists["192.0.2.1"] = []string{"zen.example"} })
		f.advance(16 * time.Minute)
		if len(f.notices) != 2 {
			t.Errorf("operator notices after the second time = %q", f.notices)
		}
	})
}

func TestWhenAllAreListedAllAreUsed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.update(func() {
			for _, a := range poolOf(1, 2, 3).Pool {
				f.lists[a.Address] = []string{"of-everybody.example"}
			}
		})
		f.advance(16 * time.Minute)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
		if warnings := strings.Join(f.monitor.Warnings(), "\n"); strings.Count(warnings, "still in use because") != 3 {
			t.Error(warnings)
		}
	})
}

func TestBlockedAddressIsExcludedForADay(t *testing.T) {
	withFixture(t, func(f *fixture) {
		const reason = "550 5.7.1 messages from [192.0.2.3] weren't sent, part of their network is on our block list (S3150)"
		f.update(func() { f.down = true }) // notices fail, as if there were no leader
		f.monitor.RecordBlock(netip.MustParseAddr("::ffff:192.0.2.3"), reason)
		f.wantSources("192.0.2.1 192.0.2.2") // the block takes effect immediately
		f.advance(time.Hour)
		f.update(func() { f.down = false })
		f.stop()
		f.stop = f.start(poolOf(1, 2, 3))
		f.wantSources("192.0.2.1 192.0.2.2")
		f.monitor.RecordBlock(netip.MustParseAddr("192.0.2.3"), reason)
		f.advance(time.Hour)
		if len(f.notices) != 1 || !strings.Contains(f.notices[0], "S3150") {
			t.Errorf("operator notices = %q", f.notices)
		}
		f.advance(24 * time.Hour)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
	})
}

func TestOperatorIsNotifiedOfBlockOutsidePool(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.monitor.SetConfig(PoolConfig{})
		f.monitor.RecordBlock(netip.MustParseAddr("198.51.100.7"), "550 blocked")
		f.advance(time.Minute)
		if len(f.notices) != 1 || len(f.monitor.Warnings()) != 1 || f.monitor.SourceIPs("example.org") != nil {
			t.Error(f.notices, f.monitor.Warnings())
		}
	})
}

// A small provider has one address and no pool. Spam gets it listed, so that all its mail is rejected.
func TestDefaultAddressIsCheckedAgainstBlocklists(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.update(func() {
			f.defaultAddrs = []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("198.51.100.7")}
			f.lists["198.51.100.7"], f.lists["10.0.0.1"] = []string{"zen.example"}, []string{"of-everybody.example"}
		})
		f.monitor.SetConfig(PoolConfig{})
		f.advance(16 * time.Minute)
		if len(f.notices) != 1 || !strings.Contains(f.notices[0], "198.51.100.7: listed on DNSBLs: zen.example") || len(f.monitor.Warnings()) != 1 {
			t.Errorf("operator notices = %q, warnings = %q", f.notices, f.monitor.Warnings())
		}
		f.update(func() { clear(f.lists) })
		f.advance(8 * time.Hour)
		if len(f.notices) != 1 || len(f.monitor.Warnings()) != 0 {
			t.Errorf("after delisting: notices %q, warnings %q", f.notices, f.monitor.Warnings())
		}
	})
}
