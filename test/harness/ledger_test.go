package harness

import (
	"math/rand/v2"
	"testing"
	"time"
)

// The deadline for recording a delivery depends on how fast the server acknowledged later messages.
func TestSettleDeadlineIsLaterOnSlowMachine(t *testing.T) {
	at := time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		interval time.Duration // time between messages
		want     time.Duration // 0 if no deadline can be derived
	}{
		"a fast machine": {10 * time.Millisecond, SettleWindow},
		"a slow one":     {time.Second, settleAcks * time.Second},
		"hardly any":     {10 * time.Minute, 0},
	} {
		l := NewLedger()
		for i := range int(time.Hour / c.interval) {
			sent := at.Add(time.Duration(i) * c.interval)
			l.entries[i] = &Entry{ID: "x", createdAt: sent.Add(time.Millisecond), AckedAt: sent.Add(c.interval)}
		}
		if got := l.settleDeadline(at); c.want != 0 && got.Sub(at) != c.want || c.want == 0 && time.Since(got) > time.Minute {
			t.Errorf("%s: recorded after %s", name, got.Sub(at))
		}
	}
}

// A server delivers a message and is killed. Its successor delivers the message again, and the customer reads the
// second copy first.
func TestCopiesCountInTheOrderInWhichTheyWereSent(t *testing.T) {
	l, start := NewLedger(), time.Now()
	old, next := &CustomerConn{OpenedAt: start}, &CustomerConn{OpenedAt: start.Add(2 * time.Second)}
	body := append([]byte("Received: x\r\n"), l.Compose(rand.New(rand.NewPCG(1, 1)), 1, 100, []string{"a@b"})...)
	l.RecordDelivery([]string{"a@b"}, body, next)
	l.RecordDelivery([]string{"a@b"}, body, old)
	a := l.Audit(func(c, next Delivery) string {
		if c.Conn == old && next.Conn != old {
			return "killed"
		}
		return ""
	})
	if a.Duplicates["killed"] != 1 || len(a.Violations) > 0 {
		t.Errorf("%v, %v", a, a.Violations)
	}
}
