package delivery

import (
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// The figures include the spool's commands and the simulated network and server.
func TestDeliveryAllocatesLittle(t *testing.T) {
	tier.NoRace(t)
	const messages = 200
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", 64)
	for _, c := range []struct {
		name                string
		customers           int
		maxAllocs, maxBytes uint64 // per message
	}{
		{"one session", 1, 180, 44 << 10},
		{"a session per message", messages, 640, 92 << 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.serve(customerAddr, &fakeMX{extensions: allExtensions})
				f.scheduler.Pause(true)
				for i := range messages {
					login := fmt.Sprintf("c%d", i%c.customers)
					f.dir.putAccount(mail.Login(login), directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
					f.enqueueFor(login, body)
				}
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				f.scheduler.Pause(false)
				f.advance(time.Minute)
				runtime.ReadMemStats(&after)
				if n := f.metric("delivery_results_total", "sent"); n != messages {
					t.Fatalf("%v messages sent", n)
				}
				allocs, bytes := (after.Mallocs-before.Mallocs)/messages, (after.TotalAlloc-before.TotalAlloc)/messages
				if allocs > c.maxAllocs || bytes > c.maxBytes {
					t.Errorf("%d allocations and %d bytes per message, want at most %d and %d", allocs, bytes, c.maxAllocs, c.maxBytes)
				}
			}, func(c *Config) { c.Sessions = 4 })
		})
	}
}
