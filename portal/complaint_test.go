package portal

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// Staff can trace a complaint to the customer by pasting the headers that the complainant copied from their mail
// client.
func TestAPastedHeaderLeadsToTheCustomer(t *testing.T) {
	fx := newFixture(t, map[string]any{"POST /header/check": wire.HeaderCheck{Result: "absent", Means: "customer jansen has sent it", Sender: "jansen", Message: &wire.HistoryRow{ID: "000000000S002", Account: "jansen", Sent: true}}})
	fx.role = "helpdesk"
	if code, text, _ := fx.request("/complaint", url.Values{"header": {"Received: from b by c; now"}}); code != 200 || !strings.Contains(text, "Customer jansen has sent it") || !strings.Contains(text, "/customers/jansen/relay") {
		t.Error(code, text)
	}
	if code, text, _ := fx.request("/complaint", url.Values{"header": {"You have won"}}); code != 422 || !strings.Contains(text, "No Received header") {
		t.Error(code, text)
	}
}

// A complaint can be traced even if a web form has joined its headers into one line, or Outlook has forwarded the
// spam without them.
func TestComplaintWithJoinedOrMissingHeadersIsTraced(t *testing.T) {
	var fx *fixture
	fx = newFixture(t, map[string]any{"POST /header/check": func(*http.Request) any {
		if strings.Contains(fx.mutations[len(fx.mutations)-1], "pc ([192.0.2.10])") {
			return wire.HeaderCheck{Result: "absent", Means: "customer jansen has sent it", Sender: "jansen", Message: &wire.HistoryRow{ID: "000000000S002", Account: "jansen", Sent: true}}
		}
		return wire.HeaderCheck{Result: "absent", Means: "our servers have not had it"}
	}})
	const quoted = "Stop this!\r\n\r\n-----Original Message-----\r\nFrom: y@jansen.example\r\nSent: today\r\nTo: carla@school.example\r\n\r\nBuy!\r\n"
	for text, want := range map[string]string{
		"DKIM-Signature: h=From:To; v=1 Received: from pc ([192.0.2.10]) by mx1.provider.example with ESMTP; Sat, 19 Dec 2026 23:04:05 +0000 From: y@jansen.example Subject: Buy": "Customer jansen has sent it",
		quoted: `from=y%40jansen.example&amp;to=carla%40school.example`,
		"Received: from desk by us; 2\r\nFrom: carla@school.example\r\nTo: abuse@provider.example\r\n\r\n" + quoted: `from=y%40jansen.example&amp;to=carla%40school.example`,
	} {
		if _, page, _ := fx.request("/complaint", url.Values{"header": {text}}); !strings.Contains(page, want) {
			t.Errorf("%q does not lead to %s:\n%s", text, want, page)
		}
	}
}
