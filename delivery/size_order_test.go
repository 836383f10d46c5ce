package delivery

import (
	"slices"
	"testing"
	"time"
)

func adslSite() *site {
	return &site{extensions: allExtensions, bits: 2e6, roundTrip: 60 * time.Millisecond, scanTime: 50 * time.Millisecond}
}

// The line needs 4 s for half of the small mail, and 20 s for all mail.
func TestSmallMailPassesLargeMail(t *testing.T) {
	for _, isSerial := range []bool{false, true} {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := adslSite()
			s.isSerial = isSerial
			sizes := append([]int{3_000_000}, mailSizes(1, 119, 13_000)...)
			wantWaits(t, f.addSite(s, "").drain(sizes...), 5, 22.5)
		})
	}
}

func TestOneConnectionKeepsTheOrderOfArrival(t *testing.T) {
	check := func(options string, opts ...func(*Config)) {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(adslSite(), options)
			if s.drain(300_000, 1000, 100_000, 1000); !slices.IsSorted(s.order()) || s.mx.connections() != 1 {
				t.Errorf("%v over %d connections", s.order(), s.mx.connections())
			}
		}, opts...)
	}
	check("/connections=1")
	check("", oneConnection)
}

func TestSmallMailWaitsForItsOwnSendersLargeMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(adslSite(), "")
		s.drainAfter(func() {
			s.send(1, 1_000_000)
			s.send(1, 1000)
			s.send(2, 100_000)
			s.send(3, 1000)
		})
		if want := []int{3, 2, 0, 1}; !slices.Equal(s.order(), want) {
			t.Errorf("got %v, want %v", s.order(), want)
		}
	})
}

func TestLargeMailIsNotStarved(t *testing.T) {
	t.Run("bytes", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(adslSite(), "")
			s.drain(append([]int{200_000}, equalSizes(100, 50_000)...)...)
			if position := slices.Index(s.order(), 0); position < 20 || position > 35 {
				t.Errorf("%d messages passed it", position)
			}
		})
	})
	t.Run("age", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(adslSite(), "")
			s.drainAfter(func() {
				s.send(1, 70_000)
				s.send(2, 1000)
				f.advance(25 * time.Hour)
				s.send(3, 1000)
			})
			if want := []int{1, 0, 2}; !slices.Equal(s.order(), want) {
				t.Errorf("got %v, want %v", s.order(), want)
			}
		})
	})
}

// The deferral makes the plan sort the remaining mail, which must not wait for the transfer either.
func TestNewMailPassesALongTransfer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(adslSite(), "")
		s.mx.script = func(_ *mxConn, line string) (string, bool) {
			return "450 4.2.0 greylisted", line == "RCPT TO:<grey@jansen.example>"
		}
		s.drain(1000)
		for sender := range 3 {
			s.send(sender, 4_000_000)
		}
		f.advance(3 * time.Second)
		f.enqueueFor("jansen", "x\r\n", "grey@jansen.example")
		f.advance(time.Second)
		s.send(4, 1000)
		f.advance(5 * time.Second)
		if want := []int{0, 4}; !slices.Equal(s.order(), want) {
			t.Errorf("got %v, want %v", s.order(), want)
		}
	})
}
