package portal

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

func TestWarningLinksToItsFix(t *testing.T) {
	responses := defaultResponses()
	responses["GET /queues"] = []any{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for check, path := range map[string]string{
		"route": "/my/settings#route", "open-relay": "/my/port25", "mirror": "/my/settings#mirror", "double-login": "/me#password",
	} {
		responses["GET /accounts/jansen/explain"] = wire.Explain{Checks: []wire.Check{{Name: check, Verdict: wire.Bad, Says: "Problem."}}}
		if _, text, _ := fx.request("/my/", nil); !strings.Contains(text, `href="`+path+`"`) {
			t.Errorf("%s: no link to %s", check, path)
		}
	}
}

func TestDutchOverviewTranslatesTheLastError(t *testing.T) {
	responses := defaultResponses()
	responses["GET /queues"] = []any{}
	responses["GET /accounts/*/explain"] = wire.Explain{Checks: []wire.Check{{Name: "last-attempt", Verdict: wire.Bad, Said: "connection refused"}}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	r, w := httptest.NewRequest(http.MethodGet, "/my/", nil), httptest.NewRecorder()
	r.Header.Set("Cookie", web.SessionCookie+"=session_x; "+web.LangCookie+"=nl")
	fx.server.ServeHTTP(w, r)
	if text := w.Body.String(); strings.Contains(text, "connection refused") || !strings.Contains(text, "Verbinding geweigerd") {
		t.Error(text)
	}
}

func TestDutchRouteTestTranslatesTheError(t *testing.T) {
	failed := wire.Check{Name: "connect", Verdict: wire.Bad, Found: "Verbinden is mislukt", Said: "no response", Failure: wire.FailureTimeout}
	responses := defaultResponses()
	responses["GET /accounts/jansen/offers"], responses["GET /accounts/jansen/trail"] = []wire.Offer{}, wire.AuditPage{}
	responses["PUT /accounts/jansen/route"] = wire.RouteTestResult{Verdict: wire.Bad, Checks: []wire.Check{failed}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	r, w := httptest.NewRequest(http.MethodPost, "/my/route", strings.NewReader("route=mail.jansen.example")), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Cookie", web.SessionCookie+"=session_x; "+web.LangCookie+"=nl")
	fx.server.ServeHTTP(w, r)
	if text := w.Body.String(); strings.Contains(text, failed.Said) || !strings.Contains(text, "Time-out van de verbinding") {
		t.Error(text)
	}
}

func TestOperatorBounceIsNotShownAsARejection(t *testing.T) {
	const id = "000000000S002"
	responses := defaultResponses()
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for by, canceled := range map[string]bool{"person/anna": true, "root@admin.sock": true, "admin.sock": true, "token:desk": true, "mx.a.example": false, "192.0.2.1:25": false} {
		responses["GET /history/"+id] = wire.History{Rows: []wire.HistoryRow{{ID: id, Verdict: "accept", State: "returned", Events: []wire.HistoryEvent{{What: "returned", By: by}}}}}
		_, text, _ := fx.request("/my/history/"+id, nil)
		if strings.Contains(text, "Delivery canceled") != canceled || strings.Contains(text, "Rejected by the receiving server") == canceled || strings.Contains(text, by) == canceled {
			t.Errorf("bounced by %s: %s", by, text)
		}
	}
}
