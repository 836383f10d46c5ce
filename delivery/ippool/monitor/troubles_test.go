package monitor

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestAListedAddressIsTakenOutAndComesBack(t *testing.T) {
	story(t, func(w *world) {
		w.change(func() { w.lists["192.0.2.1"] = []string{"zen.example"} })
		w.pass(16 * time.Minute)
		w.is("192.0.2.2 192.0.2.3")
		if len(w.told) != 1 || !strings.Contains(w.told[0], "192.0.2.1: listed on DNSBLs: zen.example") {
			t.Errorf("the operator heard %q", w.told)
		}
		w.change(func() { clear(w.lists); w.silent = true })
		w.pass(10 * time.Hour)
		w.is("192.0.2.2 192.0.2.3") // silence is no acquittal
		w.change(func() { w.silent = false })
		w.pass(5 * time.Hour)
		w.is("192.0.2.2 192.0.2.3")
		w.pass(2 * time.Hour)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
		w.change(func() { w.lists["192.0.2.1"] = []string{"zen.example"} })
		w.pass(16 * time.Minute)
		if len(w.told) != 2 {
			t.Errorf("the second time the operator heard %q", w.told)
		}
	})
}

func TestWhenAllAreListedAllAreUsed(t *testing.T) {
	story(t, func(w *world) {
		w.change(func() {
			for _, a := range of(1, 2, 3).Pool {
				w.lists[a.Address] = []string{"of-everybody.example"}
			}
		})
		w.pass(16 * time.Minute)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
		if all := strings.Join(w.keeper.Warnings(), "\n"); strings.Count(all, "still in use because") != 3 {
			t.Error(all)
		}
	})
}

func TestAnAddressThatAReceiverBlocksRestsForADay(t *testing.T) {
	story(t, func(w *world) {
		const words = "550 5.7.1 messages from [192.0.2.3] weren't sent, part of their network is on our block list (S3150)"
		w.change(func() { w.down = true }) // there is no leader
		w.keeper.Blocked(netip.MustParseAddr("::ffff:192.0.2.3"), words)
		w.is("192.0.2.1 192.0.2.2") // at once
		w.pass(time.Hour)
		w.change(func() { w.down = false })
		w.stop()
		w.stop = w.start(of(1, 2, 3))
		w.is("192.0.2.1 192.0.2.2")
		w.keeper.Blocked(netip.MustParseAddr("192.0.2.3"), words)
		w.pass(time.Hour)
		if len(w.told) != 1 || !strings.Contains(w.told[0], "S3150") {
			t.Errorf("the operator heard %q", w.told)
		}
		w.pass(24 * time.Hour)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
	})
}

func TestTheOperatorHearsOfAddressesOutsideOfThePool(t *testing.T) {
	story(t, func(w *world) {
		w.keeper.SetConfig(PoolConfig{})
		w.keeper.Blocked(netip.MustParseAddr("198.51.100.7"), "550 blocked")
		w.pass(time.Minute)
		if len(w.told) != 1 || len(w.keeper.Warnings()) != 1 || w.keeper.Exits("example.org") != nil {
			t.Error(w.told, w.keeper.Warnings())
		}
	})
}

// A small provider has one address and no pool. Somebody's spam has put it on a list, and all mail is refused.
func TestTheOrdinaryAddressIsLookedForOnBlockLists(t *testing.T) {
	story(t, func(w *world) {
		w.change(func() {
			w.plain = []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("198.51.100.7")}
			w.lists["198.51.100.7"], w.lists["10.0.0.1"] = []string{"zen.example"}, []string{"of-everybody.example"}
		})
		w.keeper.SetConfig(PoolConfig{})
		w.pass(16 * time.Minute)
		if len(w.told) != 1 || !strings.Contains(w.told[0], "198.51.100.7: listed on DNSBLs: zen.example") || len(w.keeper.Warnings()) != 1 {
			t.Errorf("the operator heard %q, and reads %q", w.told, w.keeper.Warnings())
		}
		w.change(func() { clear(w.lists) })
		w.pass(8 * time.Hour)
		if len(w.told) != 1 || len(w.keeper.Warnings()) != 0 {
			t.Errorf("when it is over he hears %q, and reads %q", w.told, w.keeper.Warnings())
		}
	})
}
