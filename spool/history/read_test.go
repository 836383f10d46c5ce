package history

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"bsmtpd/mail"
)

func TestClientAddrsWithGapsAndRepeats(t *testing.T) {
	f := newFixture(t)
	var all []mail.ID
	want := map[mail.ID]netip.Addr{}
	for i := range 200 {
		a := newAttempt("a@shop.example", "jansen", "info@jansen.example")
		a.Client = netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})
		id := f.recordArrival(a)
		all, want[id] = append(all, id-1, id, id, id+1), a.Client // the neighbors have no record
	}
	slices.Reverse(all)
	rng := rand.New(rand.NewPCG(1, 2))
	for oneIn := 1; oneIn < 400; oneIn += 7 {
		ids := slices.DeleteFunc(slices.Clone(all), func(mail.ID) bool { return rng.IntN(oneIn) > 0 })
		got, err := Reader{R: f.db}.ClientAddrs(ids...)
		for i, id := range ids {
			if err != nil || got[i] != want[id] {
				t.Fatalf("message %d of %d: got %v, %v; want %v", i, len(ids), got[i], err, want[id])
			}
		}
	}
}
