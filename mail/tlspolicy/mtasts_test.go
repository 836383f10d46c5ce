package tlspolicy

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"
)

const samplePolicy = "version: STSv1\r\nmode: enforce\r\nmx: mx1.example.com\r\nmx: *.example.net\r\nmax_age: 604800\r\n"

func TestPoliciesAsDomainsWriteThem(t *testing.T) {
	for text, want := range map[string]string{ // "" means valid
		samplePolicy: "",
		strings.ReplaceAll(samplePolicy, "\r\n", "\n"):            "",
		strings.TrimSuffix(samplePolicy, "\r\n"):                  "",
		"mode: none\nversion:STSv1 \nmax_age:86400\n":             "",
		samplePolicy + "mode: none\n":                             "", // the first mode is used
		samplePolicy + "x-new: 1\n\n":                             "",
		"version: STSv1\nmode: enforce\nmax_age: 1\n":             "lists no MX hosts",
		strings.Replace(samplePolicy, "enforce", "strict", 1):     "mode",
		strings.Replace(samplePolicy, "STSv1", "STSv2", 1):        "version",
		strings.Replace(samplePolicy, "604800", "a week", 1):      "max_age",
		strings.Replace(samplePolicy, "604800", "-1", 1):          "max_age",
		strings.Replace(samplePolicy, "*.ex", "*.*.ex", 1):        "invalid MX pattern",
		strings.Replace(samplePolicy, "mx1.example.com", "", 1):   "invalid MX pattern",
		"<html>\n<body>Not found</body>":                          "colon",
		"":                                                        "version",
		samplePolicy + strings.Repeat("mx: a.example.com\n", 999): "more than 500",
	} {
		p, err := ParseSTSPolicy(text)
		switch {
		case want == "" && err != nil:
			t.Errorf("%.80q: %v", text, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%.80q: %v, want something about %q", text, err, want)
		case want == "" && p.Mode == ModeEnforce && (p.MaxAge != 7*24*time.Hour || len(p.MX) != 2):
			t.Errorf("%.80q: %+v", text, p)
		}
	}
}

func TestAWildcardStandsForOneLabel(t *testing.T) {
	p, err := ParseSTSPolicy(samplePolicy)
	if err != nil {
		t.Fatal(err)
	}
	for server, want := range map[string]bool{"mx1.example.com": true, "MX1.Example.COM.": true, "mx2.example.com": false,
		"a.example.net": true, "a.b.example.net": false, "example.net": false, "xexample.net": false, "net": false, "": false} {
		if p.MatchesMX(server) != want {
			t.Errorf("%q: %v", server, !want)
		}
	}
}

func TestWhatAPolicyAsksOfAServer(t *testing.T) {
	ca := newTestCA(t)
	roots := x509.NewCertPool()
	roots.AddCert(ca.cert)
	p, _ := ParseSTSPolicy(samplePolicy)
	for _, c := range []struct {
		name, server string
		chain        []*x509.Certificate
		want         string
	}{
		{"as it should be", "mx1.example.com", ca.issueChain(time.Hour, "mx1.example.com"), ""},
		{"a server that it does not name", "mx2.example.com", ca.issueChain(time.Hour, "mx2.example.com"), ValidationFailure},
		{"a certificate for the domain alone", "mx1.example.com", ca.issueChain(time.Hour, "example.com"), HostMismatch},
		{"an expired one", "mx1.example.com", ca.issueChain(-time.Hour, "mx1.example.com"), CertExpired},
		{"from an unknown CA", "mx1.example.com", newTestCA(t).issueChain(time.Hour, "mx1.example.com"), CertNotTrusted},
	} {
		hp := FromSTS("example.com", c.server, &p)
		if got := resultType(hp.Verify(c.chain, roots, now)); got != c.want || !hp.RequiresTLS() {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	p.Mode = ModeTesting
	if hp := FromSTS("example.com", "mx2.example.com", &p); hp.RequiresTLS() || hp.CheckMX() != nil {
		t.Error("a policy that is being tested keeps mail back")
	}
}

func TestTheRecordOfAPolicy(t *testing.T) {
	for _, c := range []struct{ want, records string }{
		{"20160831085700Z", "v=STSv1; id=20160831085700Z;"},
		{"1", "v=spf1 -all|v=STSv1;id=1"},
		{"", "v=STSv1; id=1;|v=STSv1; id=2;"}, // multiple records count as none
		{"", "v=STSv1;"},
		{"", "v=STSv1; id=a-b;"},
		{"", "id=1; v=STSv1"},
		{"", "v=STSv1; id=" + strings.Repeat("1", 33)},
		{"", ""},
	} {
		if got := ParsePolicyID(strings.Split(c.records, "|")); got != c.want {
			t.Errorf("%q: %q, want %q", c.records, got, c.want)
		}
	}
}

func FuzzPolicy(f *testing.F) {
	f.Add(samplePolicy)
	f.Add("version: STSv1\nmode: none\nmax_age: 99999999999999999999\n")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParseSTSPolicy(text)
		if err != nil {
			return
		}
		if p.MaxAge < 0 || p.MaxAge > 366*24*time.Hour || len(p.MX) > maxPolicyHosts {
			t.Fatalf("%+v", p)
		}
		again, err := ParseSTSPolicy(strings.Join(p.Lines(), "\n"))
		if err != nil || again.Mode != p.Mode || again.MaxAge != p.MaxAge || strings.Join(again.MX, " ") != strings.Join(p.MX, " ") {
			t.Fatalf("%+v is written as %+v (%v)", p, again, err)
		}
	})
}

func FuzzPolicyID(f *testing.F) {
	f.Add("v=STSv1; id=1;")
	f.Fuzz(func(t *testing.T, record string) {
		if id := ParsePolicyID([]string{record}); len(id) > 32 {
			t.Fatal(id)
		}
	})
}
