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

var causeCases = []struct {
	problem wire.Problem
	code    mail.Code
	field   string
}{
	{wire.Problem{Kind: "conflict", Detail: "no code"}, "conflict", ""},
	{wire.Problem{Detail: "from a proxy"}, "", ""},
	{wire.Problem{Kind: "invalid", Code: "invalid", Detail: "password: close the line anyway"}, "invalid", ""},
	{wire.Problem{Kind: "invalid", Code: "invalid", Field: "url", Detail: "password: reworded"}, "invalid", "url"},
	{wire.Problem{Kind: "conflict", Code: "of-a-later-release", Detail: "reworded"}, "of-a-later-release", ""},
	{wire.Problem{Kind: "limit", Code: mail.CodeRateLimited, RetryAfter: 1, Detail: "reworded"}, mail.CodeRateLimited, ""},
	{wire.Problem{Kind: "limit", Code: mail.CodeTooManyWrongLogins, Tries: &wire.AttemptsLeft{}, Detail: "reworded"},
		mail.CodeTooManyWrongLogins, ""},
}

func TestCauseNeverComesFromTheText(t *testing.T) {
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
