package delivery

import (
	"net/netip"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// If relay.pool is empty, the system chooses the source IP, for Inspect as for delivery.
func TestInspectUsesOutboundSourceIP(t *testing.T) {
	for _, pool := range []bool{false, true} {
		withFixture(t, func(t *testing.T, f *fixture) {
			if f.useIPPool(); !pool {
				f.scheduler.SourceIPs = func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP { return nil }
			}
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.51")}
			f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions})
			results, err := f.scheduler.Inspect(t.Context(), "world.example")
			if err != nil || len(results) != 1 || results[0].Problem != "" {
				t.Errorf("%+v, %v", results, err)
			}
		})
	}
}
