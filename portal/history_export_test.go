package portal

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

var exportedRow = wire.HistoryRow{ID: "000000000S002", Time: time.Unix(2e9, 0), Sender: "=1+1@else.example", Recipients: []string{"a@jansen.example", "b@jansen.example"},
	Account: "jansen", State: "waiting", InMailbox: true, InJunk: true}

func TestHistoryDateRangeAppliesToPagesAndExport(t *testing.T) {
	var query url.Values
	fx := newFixture(t, map[string]any{"GET /history": func(r *http.Request) any {
		query = r.URL.Query()
		return slices.Repeat([]any{exportedRow}, 120)
	}})
	fx.server = newServer(fx)
	fx.server.site().Zone = time.FixedZone("CET", 3600)
	for role, path := range map[string]string{"helpdesk": "/history?hours=24&", "customer": "/my/history?"} {
		fx.role, fx.account = role, "jansen"
		const dates = "since=2026-12-01&until=2026-12-02"
		for _, c := range []struct {
			query, want string
			count       int
		}{
			{dates + "&after=000000000S003", `since=2026-12-01&amp;until=2026-12-02">`, 2}, // first and next page
			{dates + "&format=csv", "2033-05-18 04:33:20,000000000S002,'=1+1@else.example,a@jansen.example b@jansen.example,,\"in the mailbox, filed in Junk\",,,jansen,inbound,\n", 120},
			{"since=2026-12-02&until=2026-12-01&format=csv", "before the start date", 1},
			{"since=2026-02-30", "year-month-day", 1},
		} {
			if _, text, _ := fx.request(path+c.query, nil); strings.Count(text, c.want) != c.count {
				t.Errorf("%s%s: want %q %d times in %.2000s", path, c.query, c.want, c.count, text)
			}
			if query.Get("since") != "2026-11-30T23:00:00Z" || query.Get("until") != "2026-12-02T22:59:59.999999Z" {
				t.Errorf("%s%s requested %v", path, c.query, query)
			}
		}
	}
}

func TestFailedExportDoesNotLookComplete(t *testing.T) {
	failure := wire.StreamFailure{Problem: &wire.Problem{Status: 500, Detail: "disk error"}}
	fx := newFixture(t, map[string]any{"GET /history": []any{exportedRow, failure}})
	if status, _, h := fx.request("/history?format=csv", nil); status != 500 || h.Get("Content-Disposition") != "" {
		t.Errorf("early failure: status %d, headers %v", status, h)
	}

	fx.responses["GET /history"] = append(slices.Repeat([]any{exportedRow}, 500), failure)
	r, w := httptest.NewRequest(http.MethodGet, "/history?format=csv", nil), httptest.NewRecorder()
	r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session"})
	defer func() {
		if p := recover(); p != http.ErrAbortHandler || !strings.Contains(w.Body.String(), "\nERROR: This export is incomplete") {
			t.Errorf("late failure: want an abort after an error row; recovered %v", p)
		}
	}()
	fx.server.ServeHTTP(w, r)
}
