package portal

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

func TestServerTextIsTranslated(t *testing.T) {
	nl := i18n.Parse(dutchText)
	v := &visit{s: &Server{books: map[string]i18n.Book{dutch: nl}}, lang: dutch}
	event := func(what, by, text string) string {
		return v.eventText(&wire.HistoryEvent{What: what, By: by, Words: text})
	}
	for _, c := range [][2]string{
		{v.diagnostic(""), ""},
		{v.diagnostic("example.com"), "example.com"},
		{v.diagnostic("example.com: 451 4.3.0 busy"), "example.com: 451 4.3.0 busy"},
		{v.diagnostic("connect to 192.0.2.1:465: connection refused"), nl["diagnostic.refused"]},
		{v.diagnostic("could not connect to 192.0.2.1:25 within 30s"), nl["diagnostic.timeout"]},
		{v.diagnostic("no response within the time limit"), nl["diagnostic.timeout"]},
		{v.diagnostic("no answer in time"), nl["diagnostic.timeout"]},                 // stored by older versions
		{v.diagnostic("the other side closed the connection"), nl["diagnostic.lost"]}, // likewise
		{v.diagnostic("look up a.example: the name does not exist in DNS"), nl["diagnostic.no-name"]},
		{event("held", "admin.sock", "op verzoek"), "op verzoek"},
		{v.diagnostic("an unknown failure"), nl["diagnostic.other"]},
		{v.localReply("a@example.com: 552 5.3.4 too large"), "a@example.com: SMTP-code 552 5.3.4. " + i18n.Causes(dutch)["too-large"]},
		{event("collected", "IMAP from 2001:db8::1", "moved to folder Werk"), "verplaatst naar map Werk"},
		{event("held", "person/anna", "op verzoek"), "op verzoek"},
		{event("held", "salvage", "disk damage"), nl["diagnostic.other"]},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
	for kind := mail.Other; kind <= mail.Broken; kind++ {
		if nl[errorKeys[kind.String()]] == "" {
			t.Errorf("no catalog text for error kind %s", kind)
		}
	}
}

func TestWarningLinksToItsFix(t *testing.T) {
	calls := everything()
	calls["GET /queues"] = []any{}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	for check, path := range map[string]string{
		"route": "/my/settings#route", "open-relay": "/my/port25", "mirror": "/my/settings#mirror", "double-login": "/me#password",
	} {
		calls["GET /accounts/jansen/explain"] = wire.Explain{Checks: []wire.Check{{Name: check, Verdict: wire.Bad, Says: "Problem."}}}
		if _, text, _ := d.ask("/my/", nil); !strings.Contains(text, `href="`+path+`"`) {
			t.Errorf("%s: no link to %s", check, path)
		}
	}
}

func TestDutchRouteResultsHaveNoEnglishError(t *testing.T) {
	catalog, err := os.ReadFile("../api/route_nl.txt")
	if err != nil {
		t.Fatal(err)
	}
	v := &visit{s: &Server{books: map[string]i18n.Book{dutch: i18n.Parse(dutchText)}}, lang: dutch}
	for _, key := range []string{"no-name", "silent", "broken"} {
		found, _ := i18n.Parse(string(catalog)).Say(key, "words", "no response within the time limit")
		if got := v.routeResult(found); strings.Contains(got, "response") || !strings.HasSuffix(got, v.say("diagnostic.timeout")) {
			t.Errorf("%s: %s", key, got)
		}
	}
}

func TestDutchOverviewTranslatesTheLastError(t *testing.T) {
	calls := everything()
	calls["GET /queues"] = []any{}
	calls["GET /accounts/*/explain"] = wire.Explain{Checks: []wire.Check{{Name: "last-attempt", Verdict: wire.Bad, Said: "connection refused"}}}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	r, w := httptest.NewRequest(http.MethodGet, "/my/", nil), httptest.NewRecorder()
	r.Header.Set("Cookie", sessionCookie+"=session_x; "+langCookie+"=nl")
	d.pages.ServeHTTP(w, r)
	if text := w.Body.String(); strings.Contains(text, "connection refused") || !strings.Contains(text, "Verbinding geweigerd") {
		t.Error(text)
	}
}

func TestOperatorBounceIsNotShownAsARejection(t *testing.T) {
	const id = "000000000S002"
	calls := everything()
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	for by, canceled := range map[string]bool{"person/anna": true, "root@admin.sock": true, "admin.sock": true, "token:desk": true, "mx.a.example": false, "192.0.2.1:25": false} {
		calls["GET /history/"+id] = wire.History{Rows: []wire.HistoryRow{{ID: id, Verdict: "accept", State: "returned", Events: []wire.HistoryEvent{{What: "returned", By: by}}}}}
		_, text, _ := d.ask("/my/history/"+id, nil)
		if strings.Contains(text, "Delivery canceled") != canceled || strings.Contains(text, "Rejected by the receiving server") == canceled || strings.Contains(text, by) == canceled {
			t.Errorf("bounced by %s: %s", by, text)
		}
	}
}
