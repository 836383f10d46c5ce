package portal

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// Help desk users cannot see subjects. They must not be led to believe that a message has no subject.
func TestSupportStaffSeeThatSubjectsAreHidden(t *testing.T) {
	responses := defaultResponses()
	responses["GET /quarantine"] = []any{wire.Quarantined{QueueID: "000000000S002", Account: "jansen", Sender: "bounce@bulk.example", Recipients: []string{"info@jansen.example"}}}
	fx := newFixture(t, responses)
	for role, wantText := range map[string]string{"helpdesk": "(subject hidden)", "operator": "(no subject)"} {
		fx.role = role
		_, text, _ := fx.request("/quarantine", nil)
		if !strings.Contains(text, wantText) || strings.Contains(text, "envelope sender bounce@bulk.example") != (role == "helpdesk") {
			t.Errorf("the page for %s lacks %q: %s", role, wantText, text)
		}
	}
	fx.role = "helpdesk"
	if _, text, _ := fx.request("/as/jansen/quarantine", nil); !strings.Contains(text, "Subject and author hidden") {
		t.Error(text)
	}
}

func TestReleasingUnsafeMailNeedsConfirmation(t *testing.T) {
	const id = "000000000S002"
	responses := defaultResponses()
	responses["POST /quarantine/actions"] = []any{wire.Progress{Seen: 3, Done: 2, Unsafe: 1, UnsafeByCategory: map[string]int64{"file": 1}, Final: true}}
	responses["GET /quarantine/"+id] = []wire.Quarantined{{QueueID: id, Subject: "Unpaid invoice", Apart: "file", Reason: "invoice.pdf.exe is a Windows program"}}
	fx := newFixture(t, responses)
	fx.role = "operator"
	if _, text, _ := fx.request("/quarantine/act?do=release&id="+id, nil); !strings.Contains(text, "Release 2 messages anyway") ||
		!strings.Contains(text, "2 messages, of which 1 may be harmful (blocked attachment: 1)") {
		t.Error(text)
	}
	fx.role, fx.account = "customer", "jansen"
	for button, confirmed := range map[string]bool{"all=free": false, "free=" + id: false, "all=let": true, "let=" + id: false} {
		fx.mutations = nil
		form, _ := url.ParseQuery(button + "&id=000000000S004&id=000000000S006&id=" + id)
		_, text, _ := fx.request("/my/quarantine", form)
		sent := strings.Join(fx.mutations, "\n")
		released := strings.Count(sent, `"action":"release"`) > strings.Count(sent, `"dry_run":true`)
		asked := strings.Contains(text, "Release anyway") && strings.Contains(text, "Unpaid invoice") && strings.Contains(text, "Blocked attachment") &&
			strings.Contains(text, "invoice.pdf.exe") && strings.Contains(text, "Release 2 messages?")
		if released != confirmed || asked == confirmed {
			t.Errorf("%s: sent %s and showed %s", button, sent, text)
		}
	}
	r := httptest.NewRequest("POST", "/my/quarantine", strings.NewReader("let="+id))
	r.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Cookie": {"bsmtpd=session_x; bsmtpd-lang=nl"}}
	w := httptest.NewRecorder()
	fx.server.ServeHTTP(w, r)
	if text := w.Body.String(); !strings.Contains(text, "vrijgeven?") || !strings.Contains(text, "invoice.pdf.exe") {
		t.Error(text)
	}
}

// A single recipient's release trains nothing, so the buttons must not suggest that it does.
func TestOnlyUsersWhoCanTrainAreOfferedNotSpam(t *testing.T) {
	const id = "000000000S002"
	responses := defaultResponses()
	responses["GET /quarantine"] = []any{wire.Quarantined{QueueID: id}}
	responses["GET /quarantine/"+id] = []wire.Quarantined{{QueueID: id}}
	fx := newFixture(t, responses)
	for role, want := range map[string]bool{"customer": true, "reader": false} {
		fx.role, fx.account = role, "jansen"
		for _, path := range []string{"/my/quarantine", "/my/quarantine/" + id} {
			if _, text, _ := fx.request(path, nil); strings.Contains(text, "Not spam") != want || !strings.Contains(text, "Delete") {
				t.Errorf("%s at %s: %s", role, path, text)
			}
		}
	}
}

func TestActingOnEveryPageNeedsConfirmationAndKeepsTheFilter(t *testing.T) {
	fx := newFixture(t, map[string]any{"POST /quarantine/actions": []any{wire.Progress{Seen: 30, Done: 30, Final: true}}})
	fx.role, fx.account = "customer", "jansen"
	form := url.Values{"all": {"drop"}, "every_page": {"yes"}, "from": {"@shop.example"}}
	_, text, _ := fx.request("/my/quarantine", form)
	if !strings.Contains(text, "Delete 30 messages?") || !strings.Contains(text, `name="from" value="@shop.example"`) || len(fx.mutations) != 1 || !strings.Contains(fx.mutations[0], "dry_run") {
		t.Fatalf("sent %s and showed %s", fx.mutations, text)
	}
	form.Set("at", "2026-12-01T10:00:00Z")
	fx.request("/my/quarantine", form)
	if sent := fx.mutations[1]; strings.Contains(sent, "dry_run") || !strings.Contains(sent, "@shop.example") || !strings.Contains(sent, form.Get("at")) {
		t.Error(sent)
	}
}
