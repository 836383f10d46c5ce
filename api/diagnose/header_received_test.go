package diagnose

import (
	"testing"
)

func TestParseReceived(t *testing.T) {
	for field, want := range map[string]string{
		"from a ([192.0.2.1]) by b with ESMTP for <x@y.example>; Tue, 22 Dec 2026 08:52:11 +0000":          "192.0.2.1 x@y.example",
		"from [10.0.0.1] (pool.example [192.0.2.1])\r\n\tby b;\r\n\tTue, 22 Dec 2026 08:52:11 +0000 (UTC)": "192.0.2.1 ",
		"from a ([IPv6:2001:db8::1]) by b for <x@y.example> ; Tue, 22 Dec 2026 08:52:11 +0000":             "2001:db8::1 x@y.example",
		"by b with SMTP id 1; Tue, 22 Dec 2026 08:52:11 +0000":                                             "",
		"from a ([192.0.2.1]) by b; yesterday":                                                             "",
		"from a by b; Tue, 22 Dec 2026 08:52:11 +0000":                                                     "",
		"": "",
	} {
		got := ""
		if h, ok := parseReceived(field); ok {
			got = h.client.String() + " " + h.to
		}
		if got != want {
			t.Errorf("%q: %q, want %q", field, got, want)
		}
	}
}

func FuzzReceived(f *testing.F) {
	f.Add("from a ([192.0.2.1]) by b with ESMTP for <x@y.example>; Tue, 22 Dec 2026 08:52:11 +0000")
	f.Add("from ([IPv6:fe80::1%eth0]) by  for <;")
	f.Fuzz(func(t *testing.T, field string) {
		if h, ok := parseReceived(field); ok && (!h.client.IsValid() || h.client.Zone() != "") {
			t.Errorf("%q: %+v", field, h)
		}
	})
}
