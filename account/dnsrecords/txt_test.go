package dnsrecords_test

import (
	"strings"
	"testing"

	"bsmtpd/account/dnsrecords"
)

// DNS providers' forms append the zone to a name that already includes it, so the record appears to be missing.
func TestARecordThatWasEnteredAtAnotherNameIsFound(t *testing.T) {
	const text = "v=DKIM1; k=rsa; p=MIIB"
	r := dnsrecords.Record{Name: "bsmtp1._domainkey.shop.jansen.example", Text: text}
	for location, want := range map[string]string{
		"bsmtp1._domainkey.shop.jansen.example.shop.jansen.example": "your DNS provider appends shop.jansen.example automatically, so enter bsmtp1._domainkey as the name",
		"bsmtp1._domainkey.shop.jansen.example.jansen.example":      "your DNS provider appends jansen.example automatically, so enter bsmtp1._domainkey.shop as the name",
		"shop.jansen.example": "but the record was found at shop.jansen.example; enter bsmtp1._domainkey as the name",
		"jansen.example":      "",
	} {
		if s, reason := r.Verify(t.Context(), zone{location: {"other", "v=DKIM1; k=rsa; p=MI IB"}}); s != dnsrecords.Absent || !strings.HasSuffix(reason, want) || want == "" && strings.Contains(reason, "but") {
			t.Errorf("at %s: %s, %s", location, s, reason)
		}
		if _, reason := r.Verify(t.Context(), zone{location: {"v=DKIM1; p=another"}}); strings.Contains(reason, "but") {
			t.Errorf("another key at %s: %s", location, reason)
		}
	}
}
