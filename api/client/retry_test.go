package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func rateLimited(seconds string) http.HandlerFunc {
	return respond(http.StatusTooManyRequests, `{"kind":"limit","detail":"slow down","retry_after":`+seconds+`}`)
}

func TestRateLimitedRequestIsRepeatedWithItsBody(t *testing.T) {
	var calls atomic.Int32
	c, s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if calls.Add(1) == 1 {
			rateLimited("1")(w, r)
			return
		}
		io.WriteString(w, "{}")
	})
	start := time.Now()
	check(t, errorOf(c.AddAccount(t.Context(), wire.Account{Login: "alice"})))
	if waited := time.Since(start); waited < time.Second {
		t.Errorf("the client waited only %s", waited)
	}
	if got := s.takeRequests(); len(got) != 2 || !strings.Contains(got[1].body, "alice") {
		t.Errorf("requests: %v", got)
	}
}

func TestRateLimitedUploadIsOpenedAgain(t *testing.T) {
	var calls atomic.Int32
	c, s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if calls.Add(1) == 1 {
			rateLimited("1")(w, r)
			return
		}
		io.WriteString(w, "{}")
	})
	check(t, errorOf(c.ImportMessage(t.Context(), "alice", client.MessageImport{}, []byte("message"))))
	if got := s.takeRequests(); len(got) != 2 || got[1].body != "message" {
		t.Errorf("requests: %v", got)
	}
}

func TestRateLimitIsReturnedWhenRetryIsImpossible(t *testing.T) {
	want := func(err error, wait time.Duration) {
		t.Helper()
		wantError(t, err, mail.Limit, "slow down")
		if limited, ok := errors.AsType[*wire.RateLimited](err); !ok || limited.RetryAfter != wait {
			t.Errorf("error = %#v, want RetryAfter %s", err, wait)
		}
	}
	c, s := serve(t, rateLimited("100"))
	ctx, cancel := context.WithTimeout(t.Context(), 99*time.Second)
	defer cancel()
	want(errorOf(c.Status(ctx)), 100*time.Second)
	check(t, ctx.Err())
	s.takeRequest(t)

	stream := io.MultiReader(strings.NewReader("login\nalice\n"))
	want(errorOf(c.ImportAccounts(t.Context(), stream, "csv", "file", false, nil)), 100*time.Second)
	s.takeRequest(t)

	c, s = serve(t, rateLimited("3600"))
	want(errorOf(c.Status(t.Context())), time.Hour)
	s.takeRequest(t)

	want(errorOf(local(rateLimited("100")).Status(t.Context())), 100*time.Second)
}
