package client_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestJSONResponseIgnoresUnknownFields(t *testing.T) {
	c, _ := serve(t, respond(http.StatusOK, `{"login":"alice","used_bytes":42,"added_later":true}`))
	if got, err := c.Account(t.Context(), "alice"); got.Login != "alice" || got.UsedBytes != 42 || err != nil {
		t.Errorf("Account = %+v, %v; want alice with 42 bytes", got, err)
	}
}

func TestMalformedJSONResponse(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"HTML":            respond(http.StatusOK, "<html>"),
		"incomplete JSON": respond(http.StatusOK, `{"login":"al`),
		"connection lost": abortAfter(""),
	} {
		t.Run(name, func(t *testing.T) {
			c, _ := serve(t, handler)
			wantError(t, errorOf(c.Account(t.Context(), "alice")), mail.Unavailable, "JSON")
		})
	}
}

func TestErrorResponses(t *testing.T) {
	for _, tc := range []struct {
		name   string
		status int
		body   string
		kind   mail.Kind
		text   string
	}{
		{"kind overrides status", 409, `{"kind":"exists","detail":"login is taken"}`, mail.Exists, "login is taken"},
		{"kind from status", 404, `{"detail":"no such account"}`, mail.NotFound, "no such account"},
		{"unknown kind", 400, `{"kind":"added-later","detail":"new failure"}`, mail.Other, "new failure"},
		{"no detail", 429, `{}`, mail.Limit, "429 Too Many Requests"},
		{"empty body", 401, "", mail.Denied, "401 Unauthorized"},
		{"proxy error page", 502, "<h1>upstream down</h1>\n", mail.Unavailable, "502 Bad Gateway: <h1>upstream down</h1>"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, s := serve(t, respond(tc.status, tc.body))
			ctx := t.Context()
			// One call for each way in which the client reads a response.
			errs := []error{
				errorOf(c.Status(ctx)),
				errorOf(collect(t, c.Accounts(ctx, client.Page{}))),
				errorOf(c.Act(ctx, wire.Action{}, nil)),
				errorOf(c.MailSource(ctx, client.MailRef{Login: "alice"})),
				errorOf(c.Backup(ctx, io.Discard, nil)),
				c.PutForward(ctx, "info@example.org", wire.PutForward{}),
				c.Body(ctx, io.Discard, "1", false),
			}
			for _, err := range errs {
				wantError(t, err, tc.kind, tc.text)
			}
			if got := len(s.takeRequests()); got != len(errs) {
				t.Errorf("%d calls made %d requests, want no retries", len(errs), got)
			}
		})
	}
}

func TestLongErrorPageIsShortened(t *testing.T) {
	c, _ := serve(t, respond(http.StatusBadGateway, strings.Repeat("x", 10000)))
	if _, err := c.Status(t.Context()); err == nil || len(err.Error()) > 300 {
		t.Errorf("error = %.400v, want one of at most 300 bytes", err)
	}
}

func TestFailedLoginReportsRemainingAttempts(t *testing.T) {
	c, _ := serve(t, respond(http.StatusUnauthorized, `{"kind":"denied","detail":"wrong password","tries":{"left":2,"wait":60}}`))
	_, err := c.Status(t.Context())
	wantError(t, err, mail.Denied, "wrong password")
	var failed *wire.LoginError
	if !errors.As(err, &failed) || failed.Tries != (wire.AttemptsLeft{Left: 2, Wait: 60}) {
		t.Errorf("cause = %#v, want 2 attempts left and a wait of 60 seconds", failed)
	}
}

func TestForwardReturnsWarningHeader(t *testing.T) {
	c, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(wire.WarningHeader, "no MX record") })
	if got, err := c.Forward(t.Context(), "info@example.org", wire.PutForward{}); got != "no MX record" || err != nil {
		t.Errorf("Forward = %q, %v; want the warning", got, err)
	}
}
