package dnsrecords_test

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/mail"
)

// typedZone is a fake DNS with keys of the form "TYPE NAME". As in zone, the prefix "!" makes a lookup fail.
type typedZone zone

func (z typedZone) TXT(ctx context.Context, name string) ([]string, error) {
	return zone(z).TXT(ctx, "TXT "+strings.TrimSuffix(name, "."))
}

func (z typedZone) MX(ctx context.Context, name string) (out []*net.MX, _ bool, err error) {
	values, err := zone(z).TXT(ctx, "MX "+strings.TrimSuffix(name, "."))
	for _, v := range values {
		out = append(out, &net.MX{Host: strings.Fields(v)[1]})
	}
	return out, false, err
}

func (z typedZone) Addrs(ctx context.Context, name string) (out []netip.Addr, _ bool, err error) {
	values, err := zone(z).TXT(ctx, "A "+strings.TrimSuffix(name, "."))
	for _, v := range values {
		out = append(out, netip.MustParseAddr(v))
	}
	return out, false, err
}

func (z typedZone) PTR(ctx context.Context, a netip.Addr) ([]string, error) {
	return zone(z).TXT(ctx, "PTR "+strings.TrimPrefix(a.String(), "192.0.2.")+".2.0.192.in-addr.arpa")
}

func TestProviderCheck(t *testing.T) {
	const ptr, dmarc = "PTR 1.2.0.192.in-addr.arpa", "TXT _dmarc.mail.isp.example"
	p := dnsrecords.Provider{Hostname: "mx.isp.example", Domains: []mail.Domain{"mail.isp.example"}, Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		DKIM: []dnsrecords.Record{{Name: "s._domainkey.isp.example", Text: "v=DKIM1; p=AAAA"}}}
	for name, tt := range map[string]struct {
		changes zone
		adjust  func(*dnsrecords.ProviderCheck)
		want    string
	}{
		"as listed":       {},
		"address unknown": {adjust: func(c *dnsrecords.ProviderCheck) { c.Addrs = nil }},
		"equivalent": {changes: zone{ptr: {"MX.isp.example"}, "MX mail.isp.example": {"5 MX.ISP.example.", "9 backup.example."}, dmarc: nil,
			"TXT _dmarc.isp.example": {"other", "v=DMARC1;P=reject"}, "TXT mail.isp.example": {"v=spf1 ip4:192.0.2.0/24 -all"}}},
		"other address": {changes: zone{"A mx.isp.example": {"192.0.2.9"}}, want: "A wrong, SPF wrong, SPF wrong"},
		"generic PTR":   {changes: zone{ptr: {"host1.pool.example."}}, want: "PTR wrong"},
		"smarthost": {changes: zone{ptr: nil, "TXT mail.isp.example": {"v=spf1 ip4:198.51.100.1 -all"}},
			adjust: func(c *dnsrecords.ProviderCheck) { c.Smarthost = true }},
		"old MX":         {changes: zone{"MX mail.isp.example": {"10 old.example."}}, want: "MX wrong, SPF wrong"},
		"second MX host": {adjust: func(c *dnsrecords.ProviderCheck) { c.MXHosts = []string{"mx.isp.example", "mx2.isp.example"} }, want: "A absent, MX wrong"},
		"other source":   {adjust: func(c *dnsrecords.ProviderCheck) { c.Sources = []netip.Addr{netip.MustParseAddr("192.0.2.7")} }, want: "SPF wrong"},
		"two policies":   {changes: zone{dmarc: {"v=DMARC1; p=none", "v=DMARC1; p=reject"}}, want: "DMARC wrong"},
		"invalid policy": {changes: zone{dmarc: {"v=DMARC1; p=rejected"}}, want: "DMARC wrong"},
		"no mailto":      {changes: zone{dmarc: {"v=DMARC1; p=reject; rua=noc@isp.example"}}, want: "DMARC wrong"},
		"public suffix":  {changes: zone{dmarc: nil, "TXT _dmarc.example": {"v=DMARC1; p=reject"}}, want: "DMARC absent"},
		"missing": {changes: zone{ptr: nil, dmarc: nil, "TXT mx.isp.example": nil, "TXT s._domainkey.isp.example": nil, "TXT _smtp._tls.mail.isp.example": nil},
			want: "PTR absent, SPF absent, DKIM absent, DMARC absent, TLS-RPT absent"},
		"server failure": {changes: zone{"!" + ptr: {}, "!" + dmarc: {}, "!TXT mail.isp.example": {}}, want: "PTR unknown, SPF unknown, DMARC unknown"},
	} {
		z := typedZone{}
		for _, r := range p.Records() {
			z[r.Type+" "+r.Name] = []string{r.Value}
		}
		maps.Copy(z, tt.changes)
		check := dnsrecords.ProviderCheck{Provider: p, DNS: z}
		if tt.adjust != nil {
			tt.adjust(&check)
		}
		var got []string
		results := check.Run(t.Context())
		for _, r := range results {
			if r.State != dnsrecords.Correct {
				got = append(got, string(r.Kind)+" "+string(r.State))
			}
			needsChange := r.State == dnsrecords.Incorrect || r.State == dnsrecords.Absent
			if needsChange && name != "missing" && strings.Contains(r.Value, "p=none") {
				t.Errorf("%s: the advice weakens the policy: %+v", name, r)
			}
		}
		if strings.Join(got, ", ") != tt.want {
			t.Errorf("%s: got %q, want %q\n%+v", name, got, tt.want, results)
		}
	}
}
