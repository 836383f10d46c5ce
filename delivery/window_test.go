package delivery

import (
	"strings"
	"testing"
	"time"
)

// TestALostConnectionPutsFewMessagesInDoubt: a server that works on a second for each.
func TestALostConnectionPutsFewMessagesInDoubt(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.jansen(&mx{offers: allOffers, final: func(c *mxConn, _ *arrived) string {
			if time.Sleep(time.Second); c.count == 3 {
				return "drop"
			}
			return "250 ok"
		}})
		w.pusher.Pause(true)
		for range 90 {
			w.mail("jansen", strings.Repeat("x", 4094)+"\r\n")
		}
		w.pusher.Pause(false)
		w.pass(5 * time.Second)
		if n := w.metric("delivery_duplicates_possible_total"); n < 10 || n > 17 {
			t.Fatal(n, "messages may arrive twice")
		}
	})
}
