package delivery

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/spool"
)

// The server takes one second for each message.
func TestALostConnectionPutsFewMessagesInDoubt(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(c *mxConn, _ *receivedMessage) string {
			if time.Sleep(time.Second); c.count == 3 {
				return "drop"
			}
			return "250 ok"
		}})
		unconfirmed := 0
		f.onCommand = func(command any) {
			settle, _ := command.(spool.Settle)
			for _, r := range settle.Results {
				unconfirmed += len(r.Unconfirmed)
			}
		}
		f.scheduler.Pause(true)
		for range 90 {
			f.enqueueFor("jansen", strings.Repeat("x", 4094)+"\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(5 * time.Second)
		if n := f.metric("delivery_duplicates_possible_total"); n != 2 {
			t.Fatal(n, "messages may arrive twice")
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if unconfirmed != 2 {
			t.Error("unconfirmed messages in the history:", unconfirmed)
		}
	}, oneConnection)
}
