package tlspolicy

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"strings"
	"testing"
)

func TestReportSeparatesPolicyTypes(t *testing.T) {
	stats := DailyStats{Day: "2030-01-01"}
	p, _ := ParseSTSPolicy(samplePolicy)
	record := func(hp HostPolicy, host string, f *Failure, times int) {
		for range times {
			stats.Add(&SessionResult{Policy: &hp, Server: MXHost{Host: host}, Failure: f, Remote: netip.MustParseAddrPort("198.51.100.7:25")})
		}
	}
	record(FromSTS("example.com", "mx1.example.com", &p), "mx1.example.com", nil, 3)
	record(FromSTS("example.com", "mx1.example.com", &p), "mx1.example.com", &Failure{CertExpired, "one"}, 2)
	record(FromSTS("example.com", "mx1.example.com", &p), "mx1.example.com", &Failure{CertExpired, "the same in other words"}, 1)
	record(FromTLSA("mx1.example.com", nil, nil), "mx1.example.com", nil, 5) // counted for the MX host, whatever the recipient domain
	record(HostPolicy{Kind: KindNone, Domain: "example.com"}, "mx1.example.com", &Failure{NoStartTLS, ""}, 1)
	if got := strings.Join(stats.Domains(), " "); got != "example.com mx1.example.com" {
		t.Errorf("reports go to %s", got)
	}
	text, err := stats.Report("example.com", Report{Organization: "provider.example", Contact: "tls@provider.example", ID: "1@provider.example"})
	if err != nil {
		t.Fatal(err)
	}
	var r map[string]any
	if err := json.Unmarshal(text, &r); err != nil {
		t.Fatal(err)
	}
	want := map[string]any{
		"organization-name": "provider.example", "contact-info": "tls@provider.example", "report-id": "1@provider.example",
		"date-range": map[string]any{"start-datetime": "2030-01-01T00:00:00Z", "end-datetime": "2030-01-01T23:59:59Z"},
		"policies": []any{
			map[string]any{"policy": map[string]any{"policy-type": "no-policy-found", "policy-domain": "example.com"},
				"summary":         map[string]any{"total-successful-session-count": 0.0, "total-failure-session-count": 1.0},
				"failure-details": []any{map[string]any{"result-type": "starttls-not-supported", "receiving-mx-hostname": "mx1.example.com", "receiving-ip": "198.51.100.7", "failed-session-count": 1.0}}},
			map[string]any{"policy": map[string]any{"policy-type": "sts", "policy-domain": "example.com", "mx-host": []any{"mx1.example.com", "*.example.net"},
				"policy-string": []any{"version: STSv1", "mode: enforce", "mx: mx1.example.com", "mx: *.example.net", "max_age: 604800"}},
				"summary": map[string]any{"total-successful-session-count": 3.0, "total-failure-session-count": 3.0},
				"failure-details": []any{map[string]any{"result-type": "certificate-expired", "receiving-mx-hostname": "mx1.example.com", "receiving-ip": "198.51.100.7",
					"failed-session-count": 3.0, "failure-reason-code": "one"}}},
		},
	}
	if !reflect.DeepEqual(r, want) {
		t.Errorf("the report is\n%s", text)
	}
}

func TestWhereReportsGo(t *testing.T) {
	for record, want := range map[string]string{
		"v=TLSRPTv1; rua=mailto:tls@example.com":                                             "mailto:tls@example.com",
		"v=TLSRPTv1;rua=https://example.com/v1/tlsrpt , mailto:a%40b@example.com;":           "https://example.com/v1/tlsrpt mailto:a%40b@example.com",
		"v=TLSRPTv1; rua=http://example.com/,ftp://example.com,mailto:nobody,https://u:p@a/": "",
		"v=TLSRPTv1":                    "",
		"rua=mailto:tls@example.com":    "",
		"v=TLSRPTv2; rua=mailto:a@b.cd": "",
		"v=TLSRPTv1; rua=mailto:a@b.cd|v=TLSRPTv1; rua=mailto:b@b.cd": "",
	} {
		if got := strings.Join(ReportURIs(strings.Split(record, "|")), " "); got != want {
			t.Errorf("%s: %q, want %q", record, got, want)
		}
	}
}

func FuzzReportURIs(f *testing.F) {
	f.Add("v=TLSRPTv1; rua=mailto:tls@example.com,https://example.com/")
	f.Fuzz(func(t *testing.T, record string) {
		list := ReportURIs([]string{record})
		for _, uri := range list {
			if !strings.HasPrefix(uri, "mailto:") && !strings.HasPrefix(strings.ToLower(uri), "https:") && !strings.HasPrefix(strings.ToLower(uri), "mailto:") || strings.ContainsAny(uri, " \r\n") {
				t.Fatalf("%q", uri)
			}
		}
		if len(list) > maxReportURIs {
			t.Fatal(list)
		}
	})
}
