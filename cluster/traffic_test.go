package cluster

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// totalTraffic returns the start and the sum of the node's traffic counts for the last day.
func (fx *fixture) totalTraffic() (from mail.Time, total spool.Flow) {
	from, _, minutes := fx.node.Traffic(mail.At(time.Now()), 24*time.Hour)
	for _, m := range minutes {
		total.Add(m)
	}
	return from, total
}

// A message is counted once, however often the node crashes and replays its log.
func TestTrafficIsCountedOnceAcrossPowerCuts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		start, _ := fx.totalTraffic()
		fx.addAccount("jansen", 1<<30)
		fx.addAccount("smit", 1<<30)
		want := spool.Flow{}
		for seed := range uint64(4) {
			for range 5 {
				out, err := fx.sendMail("text", "jansen", "smit")
				if err != nil {
					t.Fatal(err)
				}
				want.In += 2
				if seed%2 == 0 {
					fx.markDelivered(out.ID)
					want.Out++
				}
			}
			if seed == 2 {
				fx.node.takeSnapshot()
			}
			fx.crash(seed)
			fx.start(false)
			if from, got := fx.totalTraffic(); got != want || from != start {
				t.Fatalf("after power cut %d: %+v since %v; want %+v since %v", seed, got, from.Std(), want, start.Std())
			}
		}
	})
}
