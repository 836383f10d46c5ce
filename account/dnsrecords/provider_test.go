package dnsrecords_test

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/mail"
)

func zoneFile(p dnsrecords.Provider) string {
	var zone strings.Builder
	for _, r := range p.Records() {
		zone.WriteString(r.ZoneEntry())
	}
	return zone.String()
}

func TestProviderRecords(t *testing.T) {
	p := dnsrecords.Provider{Hostname: "mx.isp.example", Domains: []mail.Domain{"isp.example"}, Postmaster: "noc!@isp.example",
		Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::a1")},
		DKIM:  []dnsrecords.Record{{Name: "s._domainkey.isp.example", Text: "v=DKIM1; p=AAAA"}}}
	want := `mx.isp.example. IN A 192.0.2.1
mx.isp.example. IN AAAA 2001:db8::a1
isp.example. IN MX 10 mx.isp.example.
1.2.0.192.in-addr.arpa. IN PTR mx.isp.example.
1.a.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa. IN PTR mx.isp.example.
mx.isp.example. IN TXT "v=spf1 a -all"
isp.example. IN TXT "v=spf1 mx ~all"
s._domainkey.isp.example. IN TXT "v=DKIM1; p=AAAA"
_dmarc.isp.example. IN TXT "v=DMARC1; p=none; rua=mailto:noc%21@isp.example"
_smtp._tls.isp.example. IN TXT "v=TLSRPTv1; rua=mailto:noc%21@isp.example"
`
	if got := zoneFile(p); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	// Two SPF records at one name would invalidate each other, and a placeholder would break the zone file.
	got := zoneFile(dnsrecords.Provider{Hostname: "isp.example", Domains: []mail.Domain{"isp.example"}})
	if strings.Count(got, "v=spf1") != 1 || !strings.HasPrefix(got, "; isp.example. IN A ") || !strings.Contains(got, "\n; reverse DNS") {
		t.Errorf("host name as the domain, with an unknown address:\n%s", got)
	}
}
