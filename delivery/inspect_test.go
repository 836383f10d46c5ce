package delivery

import (
	"net/netip"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// As long as relay.pool is empty mail leaves from wherever the system says, and so does who looks.
func TestServersAreLookedAtFromWhereMailLeaves(t *testing.T) {
	for _, pool := range []bool{false, true} {
		story(t, func(t *testing.T, w *world) {
			if w.exits(); !pool {
				w.pusher.Exits = func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP { return nil }
			}
			w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.51")}
			w.serve("192.0.2.51:25", &mx{offers: allOffers})
			seen, err := w.pusher.Inspect(t.Context(), "world.example")
			if err != nil || len(seen) != 1 || seen[0].Problem != "" {
				t.Errorf("%+v, %v", seen, err)
			}
		})
	}
}
