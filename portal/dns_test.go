package portal

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

func TestACustomerReadsWhatTheWatchFinds(t *testing.T) {
	calls := everything()
	calls["GET /domains/*/check"] = wire.DomainCheck{Domain: "jansen.example", Checks: []wire.Check{{Name: "spf"}}} // which the watch has not looked at
	calls["GET /domains/*/spf"] = wire.SPF{Advised: wire.TXTRecord{Text: "v=spf1 ip4:192.0.2.25 ~all"}}
	calls["GET /domains/*/dns"] = wire.DNSDomain{Domain: "jansen.example", State: "wrong", Since: time.Now(), Told: time.Now(), Live: []wire.DNSRecord{
		{Topic: "mx", Name: "jansen.example", State: "wrong", Verdict: "mx-rival", Found: []string{"5 " + hostile, "20 mx2.provider.example"}, Wanted: []string{"10 mx1.provider.example", "20 mx2.provider.example"}},
		{Topic: "host", Name: "mail.jansen.example", State: "wrong", Verdict: "host-bypass", Found: []string{"192.0.2.10"}},
		{Topic: "host", Name: "mx.jansen.example", State: "right", Verdict: "right"},
	}}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	code, text, _ := d.ask("/my/domains/jansen.example", nil)
	for _, says := range []string{`<code class="copy">10 mx1.provider.example</code>`, ">Update<", ">Correct<", "mail.jansen.example", ">Remove<", "must have a higher number", "bypass our filter", "Notification sent:", "v=spf1 ip4:192.0.2.25 ~all"} {
		if code != http.StatusOK || !strings.Contains(text, says) {
			t.Fatalf("%d, and it does not say %q: %s", code, says, text)
		}
	}
	for _, not := range []string{"<script>alert", "\u202e", "mx.jansen.example"} {
		if strings.Contains(text, not) {
			t.Errorf("it says %q", not)
		}
	}
	calls["GET /accounts/*/explain"] = wire.Explain{Domains: []wire.DomainCheck{{Domain: "jansen.example"}}}
	calls["GET /queues"], calls["GET /relay/explain"] = []any{}, wire.RelayExplain{}
	if _, text, _ = d.ask("/my/", nil); !strings.Contains(text, "The DNS records for jansen.example need updating") {
		t.Errorf("his first page says that all is well: %s", text)
	}
}

func TestOnlyAnOperatorSendsOrDropsLettersAboutDNS(t *testing.T) {
	d := newDesk(t, everything())
	d.role = "helpdesk"
	if code, _, _ := d.ask("/dns/send", url.Values{}); code != http.StatusForbidden || len(d.said) > 0 {
		t.Errorf("the help desk: %d, %q", code, d.said)
	}
	d.role = "operator"
	if code, _, _ := d.ask("/dns/skip", url.Values{"reason": {"old"}}); code != http.StatusSeeOther || strings.Join(d.said, "") != `POST /dns/actions {"action":"skip","reason":"old"}` {
		t.Errorf("an operator: %d, %q", code, d.said)
	}
}
