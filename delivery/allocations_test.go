package delivery

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

// The figures include the spool's commands and the simulated network and server.
func TestDeliveryAllocatesLittle(t *testing.T) {
	tier.NoRace(t)
	measure.OneProcessor(t)
	const messages = 200
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", 64)
	for _, c := range []struct {
		name                string
		customers           int
		maxAllocs, maxBytes int64 // per message
	}{
		{"one session", 1, 180, 41 << 10},
		{"a session per message", messages, 640, 92 << 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			deliver := func() (cost measure.Cost) {
				withFixture(t, func(t *testing.T, f *fixture) {
					f.serve(customerAddr, &fakeMX{extensions: allExtensions})
					f.scheduler.Pause(true)
					for i := range messages {
						login := fmt.Sprintf("c%d", i%c.customers)
						f.dir.putAccount(mail.Login(login), directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
						f.enqueueFor(login, body)
					}
					synctest.Wait()
					cost = measure.Cold(t, 1, func() {
						f.scheduler.Pause(false)
						f.advance(time.Minute)
					})
					if n := f.metric("delivery_results_total", "sent"); n != messages {
						t.Fatalf("%v messages sent", n)
					}
				}, func(c *Config) { c.Sessions = 4 })
				return cost.Per(messages)
			}
			cost := measure.Least(deliver(), deliver())
			measure.AtMost(t, "allocations per message", cost.Allocations, c.maxAllocs)
			measure.AtMost(t, "bytes per message", cost.Bytes, c.maxBytes)
		})
	}
}
