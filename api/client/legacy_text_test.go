package client_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// errorFor returns the client's error for a response with p.
func errorFor(t *testing.T, p wire.Problem) error {
	body, err := json.Marshal(p)
	check(t, err)
	return errorOf(client.Local(respond(http.StatusConflict, string(body)), token, "").Me(t.Context()))
}

// The first texts are those of release 1.1.0.
var causeCases = []struct {
	problem wire.Problem
	code    mail.Code
	field   string
}{
	{wire.Problem{Kind: "invalid", Detail: "validation failed: query.address: unknown query parameter"}, mail.CodeUnknownField, "address"},
	{wire.Problem{Kind: "invalid", Detail: "validation failed: body.dry_run: unexpected property"}, mail.CodeUnknownField, "dry_run"},
	{wire.Problem{Kind: "invalid", Detail: "password: enter the bind password; a stored one is kept only if you entered it"}, "", "password"},
	{wire.Problem{Kind: "invalid", Detail: "all: this rule would match all mail; add a condition, or confirm with all"},
		mail.CodeConfirmationRequired, "all"},
	{wire.Problem{Kind: "conflict", Detail: "the customer is not overdue in case 1; wait for their deadline, or close the line anyway"},
		mail.CodeConfirmationRequired, ""},
	{wire.Problem{Kind: "conflict", Detail: "account jansen has moved to another server; use that server instead"}, "", ""},
	{wire.Problem{Kind: "other", Detail: "password: close the line anyway"}, "", ""},

	// The text of a problem with a code decides nothing.
	{wire.Problem{Kind: "invalid", Code: "invalid", Detail: "password: close the line anyway"}, "invalid", ""},
	{wire.Problem{Kind: "invalid", Code: "invalid", Field: "url", Detail: "password: reworded"}, "invalid", "url"},
	{wire.Problem{Kind: "conflict", Code: "of-a-later-release", Detail: "reworded"}, "of-a-later-release", ""},
	{wire.Problem{Kind: "limit", Code: mail.CodeRateLimited, RetryAfter: 1, Detail: "reworded"}, mail.CodeRateLimited, ""},
	{wire.Problem{Kind: "limit", Code: mail.CodeTooManyWrongLogins, Tries: &wire.AttemptsLeft{}, Detail: "reworded"},
		mail.CodeTooManyWrongLogins, ""},
}

func TestCauseComesFromTheTextOnlyWithoutACode(t *testing.T) {
	for _, c := range causeCases {
		err := errorFor(t, c.problem)
		if mail.CodeOf(err) != c.code || mail.FieldOf(err) != c.field || err.Error() != c.problem.Detail {
			t.Errorf("%+v: got %q with code %q and field %q", c.problem, err, mail.CodeOf(err), mail.FieldOf(err))
		}
	}
}

func TestFieldErrorSeparatesTheReason(t *testing.T) {
	err := errorFor(t, wire.Problem{Kind: "invalid", Code: mail.CodeAddressSyntax, Field: "to", Value: "anna@", Detail: "to: unclear"})
	e, ok := errors.AsType[*mail.FieldError](err)
	if !ok || e.Value != "anna@" || e.Err.Error() != "unclear" {
		t.Errorf("got %+v", e)
	}
}

func FuzzLegacyProblemKeepsItsText(f *testing.F) {
	for _, c := range causeCases {
		f.Add(c.problem.Detail)
	}
	f.Fuzz(func(t *testing.T, detail string) {
		detail = string([]rune(detail)) // JSON replaces invalid UTF-8
		if detail == "" {
			return
		}
		if err := errorFor(t, wire.Problem{Kind: "invalid", Detail: detail}); err.Error() != detail || mail.KindOf(err) != mail.Invalid {
			t.Errorf("%q became %q (%s)", detail, err, mail.KindOf(err))
		}
	})
}
