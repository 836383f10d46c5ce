package cluster

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// sum is what a node says of the last day.
func (w *world) sum() (from mail.Time, all spool.Flow) {
	from, minutes := w.node.Flow(mail.At(time.Now()))
	for _, m := range minutes {
		all.Add(m)
	}
	return from, all
}

// A message counts once, however often the node that has it is killed and reads its log again.
func TestWhatCameIsCountedOnceThroughPowerCuts(t *testing.T) {
	w := newWorld(t)
	began, _ := w.sum()
	w.account("jansen", 1<<30)
	w.account("smit", 1<<30)
	want := spool.Flow{}
	for seed := range uint64(4) {
		for range 5 {
			out, err := w.mail("text", "jansen", "smit")
			if err != nil {
				t.Fatal(err)
			}
			want.In += 2
			if seed%2 == 0 {
				w.delivered(out.ID)
				want.Out++
			}
		}
		if seed == 2 {
			w.node.snapshot()
		}
		w.crash(seed)
		w.start(false)
		if from, got := w.sum(); got != want || from != began {
			t.Fatalf("after power cut %d: %+v since %v; want %+v since %v", seed, got, from.Std(), want, began.Std())
		}
	}
}
