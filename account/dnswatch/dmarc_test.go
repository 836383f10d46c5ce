package dnswatch

import (
	"testing"

	"bsmtpd/account/dnsrecords"
)

func TestTwoResolversMustAgreeThatDMARCIsMissing(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		for second, want := range map[string]dnsrecords.DMARCVerdict{
			"gone":               dnsrecords.DMARCMissing,
			"silent":             dnsrecords.DMARCUnknown,
			"v=DMARC1; p=reject": dnsrecords.DMARCPublished,
		} {
			fx.second.records.Store("_dmarc.jansen.example TXT", []string{second})
			if got, err := fx.watcher.CheckDMARC(fx.t.Context(), "jansen.example"); err != nil || got.Verdict != want {
				fx.t.Errorf("the second resolver has %q: got %+v, %v; want %s", second, got, err, want)
			}
		}
	})
}

func TestResolversMustAgreeOnTheSuggestedDMARCRecord(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.second.records.Store("_dmarc.shop.jansen.example TXT", []string{"v=DMARC1; p=reject"})
		got, err := fx.watcher.CheckDMARC(fx.t.Context(), "news.shop.jansen.example")
		if err != nil || got.Verdict != dnsrecords.DMARCUnknown {
			fx.t.Errorf("only one resolver has the parent's record: got %+v, %v", got, err)
		}
	})
}
