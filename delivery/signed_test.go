package delivery

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

// Signed mail is first sent unconverted, because nearly all servers accept 8-bit data even without 8BITMIME. If the
// server rejects it, it is converted, because delivery matters more than the signature.
func TestSignedMailReachesAServerThatTakesNoEightBitText(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{extensions: []string{"PIPELINING"}, onData: func(_ *mxConn, a *receivedMessage) string {
			if strings.ContainsFunc(a.body, func(r rune) bool { return r > 127 }) {
				return "554 5.6.1 8bit data is not supported here"
			}
			return "250 ok"
		}}
		f.addCustomer(m)
		f.enqueue(customerQueue, mail.Envelope{From: "sender@example.net", EightBit: true}, "MIME-Version: 1.0\r\nContent-Type: multipart/signed; boundary=b\r\n\r\n"+
			"--b\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\ncafé\r\n--b\r\n\r\nsignature\r\n--b--\r\n", "info@jansen.example")
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 1 || len(f.pendingDSNs()) != 0 || !strings.Contains(got[0].body, "caf=C3=A9") {
			t.Errorf("%+v arrived, and %+v is returned", got, f.pendingDSNs())
		}
	})
}
