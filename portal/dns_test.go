package portal

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

func TestACustomerSeesDNSMonitoringFindings(t *testing.T) {
	responses := defaultResponses()
	// not covered by the DNS monitor's results below
	responses["GET /domains/*/check"] = wire.DomainCheck{Domain: "jansen.example", Checks: []wire.Check{{Name: "spf"}}}
	responses["GET /domains/*/spf"] = wire.SPF{Advised: wire.TXTRecord{Text: "v=spf1 ip4:192.0.2.25 ~all"}}
	responses["GET /domains/*/dns"] = wire.DNSDomain{Domain: "jansen.example", State: "wrong", Since: time.Now(), Told: time.Now(), Live: []wire.DNSRecord{
		{Topic: "mx", Name: "jansen.example", State: "wrong", Verdict: "mx-rival", Found: []string{"5 " + hostile, "20 mx2.provider.example"}, Wanted: []string{"10 mx1.provider.example", "20 mx2.provider.example"}},
		{Topic: "host", Name: "mail.jansen.example", State: "wrong", Verdict: "host-bypass", Found: []string{"192.0.2.10"}},
		{Topic: "host", Name: "mx.jansen.example", State: "right", Verdict: "right"},
	}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	code, text, _ := fx.request("/my/domains/jansen.example", nil)
	for _, wantText := range []string{`<code class="copy">10 mx1.provider.example</code>`, ">Update<", ">Correct<", "mail.jansen.example", ">Remove<", "must have a higher number", "bypass our filter", "Notification sent:", "v=spf1 ip4:192.0.2.25 ~all"} {
		if code != http.StatusOK || !strings.Contains(text, wantText) {
			t.Fatalf("%d, and it does not say %q: %s", code, wantText, text)
		}
	}
	for _, unwanted := range []string{"<script>alert", "\u202e", "mx.jansen.example"} {
		if strings.Contains(text, unwanted) {
			t.Errorf("the page contains %q", unwanted)
		}
	}
	responses["GET /accounts/*/explain"] = wire.Explain{Domains: []wire.DomainCheck{{Domain: "jansen.example"}}}
	responses["GET /queues"], responses["GET /relay/explain"] = []any{}, wire.RelayExplain{}
	if _, text, _ = fx.request("/my/", nil); !strings.Contains(text, "The DNS records for jansen.example need updating") {
		t.Errorf("the overview lacks the DNS warning: %s", text)
	}
}

func TestDMARCAdviceIsShownWithoutAWarning(t *testing.T) {
	responses := defaultResponses()
	responses["GET /domains/*/check"] = wire.DomainCheck{Domain: "jansen.example"}
	responses["GET /accounts/*/explain"] = wire.Explain{Domains: []wire.DomainCheck{{Domain: "jansen.example"}}}
	responses["GET /queues"], responses["GET /relay/explain"] = []any{}, wire.RelayExplain{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for want, check := range map[string]wire.DMARCCheck{
		`<code class="copy">v=DMARC1; p=none</code>`: {Verdict: "missing", Suggested: &wire.TXTRecord{Text: "v=DMARC1; p=none"}},
		"invalid: each address in rua= must have":    {Verdict: "invalid", Fault: "address", Tag: "rua", Found: []string{hostile}},
		"do not read the one at _dmarc.example":      {Verdict: "partial", Parent: "_dmarc.example", Suggested: &wire.TXTRecord{}},
		"also applies to this domain":                {Verdict: "inherited", Policy: "reject"},
	} {
		responses["GET /domains/*/dns"] = wire.DNSDomain{Domain: "jansen.example", DMARC: &check}
		if _, text, _ := fx.request("/my/domains/jansen.example", nil); !strings.Contains(text, want) || strings.Contains(text, "<script>alert") {
			t.Errorf("%s: want %q in %s", check.Verdict, want, text)
		}
		if _, text, _ := fx.request("/my/", nil); strings.Contains(text, "<h3>jansen.example") || strings.Contains(text, "need updating") {
			t.Errorf("%s: the overview asks for a change: %s", check.Verdict, text)
		}
	}
}

func TestOnlyAnOperatorSendsOrSkipsDNSNotices(t *testing.T) {
	fx := newFixture(t, defaultResponses())
	fx.role = "helpdesk"
	if code, _, _ := fx.request("/dns/send", url.Values{}); code != http.StatusForbidden || len(fx.mutations) > 0 {
		t.Errorf("the help desk: %d, %q", code, fx.mutations)
	}
	fx.role = "operator"
	if code, _, _ := fx.request("/dns/skip", url.Values{"reason": {"old"}}); code != http.StatusSeeOther || strings.Join(fx.mutations, "") != `POST /dns/actions {"action":"skip","reason":"old"}` {
		t.Errorf("an operator: %d, %q", code, fx.mutations)
	}
}
