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
		{"customer behind a PIX", pixBanner, jansensQueue, "info@jansen.example"},
		{"remote domain behind a PIX", pixBanner, outWorld, "info@world.example"},
		{"server that advertises 8BITMIME", "", outWorld, "info@world.example"},
	} {
		t.Run(c.name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				m := w.jansen(&mx{banner: c.banner, offers: allOffers, final: func(_ *mxConn, a *arrived) string {
					if strings.Contains(a.body, "é") || strings.Contains(a.from, "8BITMIME") {
						return "554 5.6.1 Body type not supported"
					}
					return "250 ok"
				}})
				w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
				w.enqueue(c.queue, mail.Envelope{From: "sender@example.net", EightBit: true}, eightBitMessage, c.to)
				w.pass(time.Hour)
				w.left(c.queue, 0)
				if got := m.got(); len(got) != 1 || len(w.owed()) != 0 || !strings.Contains(got[0].body, "caf=C3=A9") {
					t.Errorf("received %+v; pending DSNs: %+v", got, w.owed())
				}
			})
		})
	}
}

func TestMailBouncesIfTheConvertedFormIsRejectedToo(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var attempts atomic.Int32
		w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
		w.serve("192.0.2.10:25", &mx{banner: pixBanner, final: func(*mxConn, *arrived) string {
			attempts.Add(1)
			return "554 5.6.0 8-bit data is not allowed"
		}})
		w.enqueue(outWorld, mail.Envelope{From: "sender@example.net", EightBit: true}, eightBitMessage, "info@world.example")
		w.pass(time.Hour)
		w.left(outWorld, 0)
		if attempts.Load() != 2 || len(w.owed()) != 1 {
			t.Errorf("%d attempts; pending DSNs: %+v", attempts.Load(), w.owed())
		}
	})
}
