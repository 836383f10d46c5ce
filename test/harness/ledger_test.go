package harness

import (
	"math/rand/v2"
	"testing"
	"time"
)

// What a server must have recorded by now is measured by what it has done since.
func TestASlowMachineRecordsLater(t *testing.T) {
	at := time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		each time.Duration // between two messages
		want time.Duration // zero: nobody can tell
	}{
		"a fast machine": {10 * time.Millisecond, Moment},
		"a slow one":     {time.Second, enough * time.Second},
		"hardly any":     {10 * time.Minute, 0},
	} {
		l := NewLedger()
		for i := range int(time.Hour / c.each) {
			sent := at.Add(time.Duration(i) * c.each)
			l.entries[i] = &Entry{ID: "x", made: sent.Add(time.Millisecond), Acked: sent.Add(c.each)}
		}
		if got := l.recorded(at); c.want != 0 && got.Sub(at) != c.want || c.want == 0 && time.Since(got) > time.Minute {
			t.Errorf("%s: recorded after %s", name, got.Sub(at))
		}
	}
}

// A server sends a message and is killed; the next one sends it again, and the customer reads
// that copy first.
func TestCopiesCountInTheOrderInWhichTheyWereSent(t *testing.T) {
	l, began := NewLedger(), time.Now()
	old, next := &Visit{Began: began}, &Visit{Began: began.Add(2 * time.Second)}
	body := append([]byte("Received: x\r\n"), l.Compose(rand.New(rand.NewPCG(1, 1)), 1, 100, []string{"a@b"})...)
	l.Arrive([]string{"a@b"}, body, next)
	l.Arrive([]string{"a@b"}, body, old)
	a := l.Audit(func(c, next Copy) string {
		if c.Visit == old && next.Visit != old {
			return "killed"
		}
		return ""
	})
	if a.Extra["killed"] != 1 || len(a.Faults) > 0 {
		t.Errorf("%v, %v", a, a.Faults)
	}
}
