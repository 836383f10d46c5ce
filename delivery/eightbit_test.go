package delivery

import (
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	pixBanner       = "220 ****************"
	eightBitMessage = "MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\ncafé\r\n"
)

func TestRejectedEightBitMailIsConverted(t *testing.T) {
	for _, c := range []struct {
		name, banner string
		queue        spool.QueueName
		to           string
	}{
		{"customer behind a PIX", pixBanner, customerQueue, "info@jansen.example"},
		{"remote domain behind a PIX", pixBanner, outboundQueue, "info@world.example"},
		{"server that advertises 8BITMIME", "", outboundQueue, "info@world.example"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				m := f.addCustomer(&fakeMX{banner: c.banner, extensions: allExtensions, onData: func(_ *mxConn, a *receivedMessage) string {
					if strings.Contains(a.body, "é") || strings.Contains(a.from, "8BITMIME") {
						return "554 5.6.1 Body type not supported"
					}
					return "250 ok"
				}})
				f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
				f.enqueue(c.queue, mail.Envelope{From: "sender@example.net", EightBit: true}, eightBitMessage, c.to)
				f.advance(time.Hour)
				f.wantQueued(c.queue, 0)
				if got := m.received(); len(got) != 1 || len(f.pendingDSNs()) != 0 || !strings.Contains(got[0].body, "caf=C3=A9") {
					t.Errorf("received %+v; pending DSNs: %+v", got, f.pendingDSNs())
				}
			})
		})
	}
}

func TestMailBouncesIfTheConvertedFormIsRejectedToo(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var attempts atomic.Int32
		f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
		f.serve("192.0.2.10:25", &fakeMX{banner: pixBanner, onData: func(*mxConn, *receivedMessage) string {
			attempts.Add(1)
			return "554 5.6.0 8-bit data is not allowed"
		}})
		f.enqueue(outboundQueue, mail.Envelope{From: "sender@example.net", EightBit: true}, eightBitMessage, "info@world.example")
		f.advance(time.Hour)
		f.wantQueued(outboundQueue, 0)
		if attempts.Load() != 2 || len(f.pendingDSNs()) != 1 {
			t.Errorf("%d attempts; pending DSNs: %+v", attempts.Load(), f.pendingDSNs())
		}
	})
}
