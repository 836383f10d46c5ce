package portal

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

const heldID = "000000000S002"

// newHeldFixture returns a portal whose customer has one waiting message.
func newHeldFixture(t *testing.T, row wire.HistoryRow) *fixture {
	row.ID = heldID
	row.Account = "jansen"
	row.Verdict = "accept"
	row.State = "waiting"
	responses := defaultResponses()
	responses["GET /history/"+heldID] = wire.History{Rows: []wire.HistoryRow{row}}
	responses["GET /queues/account/jansen"] = wire.QueueSummary{}
	responses["POST /messages/actions"] = wire.Progress{Seen: 1, Done: 1, Final: true}
	fx := newFixture(t, responses)
	fx.role = "customer"
	fx.account = "jansen"
	return fx
}

func TestAHeldMessageHasNoNextAttempt(t *testing.T) {
	for _, row := range []wire.HistoryRow{{}, {OnHold: true}, {OnHold: true, Held: true, Virus: "Eicar"}} {
		_, text, _ := newHeldFixture(t, row).request("/my/history/"+heldID, nil)
		isVirus := row.Virus != ""
		for part, want := range map[string]bool{`<li class="next">`: !row.OnHold, "is on hold": row.OnHold,
			"contains a virus</h1>": isVirus, heldID + "/delete": isVirus} {
			if strings.Contains(text, part) != want {
				t.Errorf("held %v, virus %q: the presence of %q is not %v", row.OnHold, row.Virus, part, want)
			}
		}
	}
}

func TestListsShowHeldMail(t *testing.T) {
	for _, onHold := range []bool{false, true} {
		row := wire.HistoryRow{ID: heldID, Account: "jansen", Verdict: "accept", State: "waiting", OnHold: onHold}
		hit := wire.Hit{Kind: wire.HitMessage, Name: heldID, State: "waiting", OnHold: onHold}
		responses := defaultResponses()
		responses["GET /history"] = []any{row}
		responses["GET /find"] = wire.SearchResults{Hits: []wire.Hit{hit, hit}}
		for path, role := range map[string]string{"/history?q=jansen": "operator", "/find?q=jansen": "operator", "/my/history": "customer"} {
			fx := newFixture(t, responses)
			if fx.role = role; role == "customer" {
				fx.account = "jansen"
			}
			_, text, _ := fx.request(path, nil)
			if strings.Contains(strings.ToLower(text), `<span class="state hold">on hold</span>`) != onHold {
				t.Errorf("%s, on hold %v: %s", path, onHold, text)
			}
		}
	}
}

func TestDeleteRemovesOnlyAHeldVirus(t *testing.T) {
	for _, virus := range []string{"", "Eicar"} { // an operator may have released it since the page was shown
		fx := newHeldFixture(t, wire.HistoryRow{Held: true, Virus: virus})
		code, text, header := fx.request("/my/history/"+heldID+"/delete", url.Values{"do": {"delete"}})
		if header.Get("Location") != "/my/history/"+heldID {
			t.Errorf("%d %v: %s", code, header, text)
		}
		requests := strings.Join(fx.mutations, "\n")
		if strings.Contains(requests, `"action":"remove","ids":["account/jansen:`+heldID) != (virus != "") {
			t.Errorf("with the virus %q, the requests are %s", virus, requests)
		}
	}
}

func TestARescanScoreIsFormattedLikeTheFirst(t *testing.T) {
	fx := newHeldFixture(t, wire.HistoryRow{Events: []wire.HistoryEvent{{What: "rescanned", Meaning: "spam", Value: "11.67"}}})
	r := httptest.NewRequest(http.MethodGet, "/my/history/"+heldID, nil)
	r.Header.Set("Accept-Language", "nl")
	r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session_x"})
	w := httptest.NewRecorder()
	fx.server.ServeHTTP(w, r)
	if text := w.Body.String(); !strings.Contains(text, "(score 11,7)") {
		t.Error(text)
	}
}
