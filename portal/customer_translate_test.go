package portal

import (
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
