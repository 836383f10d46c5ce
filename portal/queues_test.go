package portal

import (
	"encoding/base64"
	"encoding/json"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// Users paste the displayed commands into a shell, and a page's URL may come from an attacker, so query values must
// be shell-quoted.
func TestQueryValuesAreShellQuoted(t *testing.T) {
	fx := newFixture(t, map[string]any{"GET /find": wire.SearchResults{}, "GET /quarantine": []any{}})
	typed := url.QueryEscape("x; rm -rf ~ 'y")
	for _, path := range []string{"/find?q=" + typed, "/quarantine?account=" + typed} {
		if _, text, _ := fx.request(path, nil); !strings.Contains(html.UnescapeString(text), `'x; rm -rf ~ '\''y'`) {
			t.Errorf("%s: %s", path, text)
		}
	}
}

func TestEmptySelectionRedirectsToQueues(t *testing.T) {
	fx := newFixture(t, nil)
	if code, _, h := fx.request("/confirm?do=remove&by=message", nil); code != http.StatusSeeOther || h.Get("Location") != "/queues" || !strings.Contains(h.Get("Set-Cookie"), web.NoteCookie) {
		t.Error(code, h)
	}
}

// A confirmation note has a link only if the action can be undone.
func TestANoteHasNoEmptyLink(t *testing.T) {
	fx := newFixture(t, map[string]any{"GET /find": wire.SearchResults{}})
	text, _ := json.Marshal(web.Note{Kind: "ok", Text: "Saved."})
	r := httptest.NewRequest("GET", "/find?q=x", nil)
	r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session_x"})
	r.AddCookie(&http.Cookie{Name: web.NoteCookie, Value: base64.RawURLEncoding.EncodeToString(text)})
	w := httptest.NewRecorder()
	fx.server.ServeHTTP(w, r)
	if !strings.Contains(w.Body.String(), `role="status">Saved.</p>`) {
		t.Error(w.Body)
	}
}
