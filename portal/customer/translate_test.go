package customer

import (
	"os"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func TestServerTextIsTranslated(t *testing.T) {
	nl := i18n.Parse(readCatalog(t, web.Dutch))
	req := &web.Request{Site: &web.Site{Catalogs: map[string]i18n.Catalog{web.Dutch: nl}}, Lang: web.Dutch}
	event := func(what, by, text string) string {
		return eventText(req, &wire.HistoryEvent{What: what, By: by, Words: text})
	}
	for _, c := range [][2]string{
		{eventText(req, &wire.HistoryEvent{What: "tried", Words: "timed out", Failure: wire.FailureLost}), "Verbinding verbroken"},
		{eventText(req, &wire.HistoryEvent{What: "returned", Words: "timed out", Failure: wire.FailureDNS}), "DNS-fout"},
		{event("held", "admin.sock", "op verzoek"), "op verzoek"},
		{eventText(req, &wire.HistoryEvent{What: "collected", Words: "from folder X", Meaning: "to-folder", Value: "Werk"}), "verplaatst naar map Werk"},
		{eventText(req, &wire.HistoryEvent{What: "released", Meaning: "forwarded", Value: "7", Quote: "op verzoek"}),
			"op verzoek; " + req.Text("timeline.note-forwarded", "value", "7")},
		{event("released", "person/anna", "forwarded as message 7"), "forwarded as message 7"}, // a user's own words
		{event("held", "person/anna", "op verzoek"), "op verzoek"},
		{event("held", "salvage", "disk damage"), nl["diagnostic.other"]},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
	for kind := mail.Other; kind <= mail.Broken; kind++ {
		if nl[web.ErrorKeys[kind.String()]] == "" {
			t.Errorf("no catalog text for error kind %s", kind)
		}
	}
}

// readCatalog returns the source of a language's message catalog.
func readCatalog(t *testing.T, lang string) string {
	t.Helper()
	text, err := os.ReadFile("../" + lang + ".txt")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
