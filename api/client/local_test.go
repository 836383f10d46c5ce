package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const remoteAddr = "192.0.2.1:4321"

func local(handler http.HandlerFunc) *client.Client { return client.Local(handler, token, remoteAddr) }

func TestLocalRequestHasServerFields(t *testing.T) {
	var got *http.Request
	c := local(func(w http.ResponseWriter, r *http.Request) {
		got = r
		io.WriteString(w, aliceLine)
	})
	if account, err := c.Account(t.Context(), "a/b"); account.Login != "alice" || err != nil {
		t.Fatalf("Account = %+v, %v; want alice", account, err)
	}
	if got.RemoteAddr != remoteAddr || got.RequestURI != wire.Prefix+"/accounts/a%2Fb" || got.Body == nil || got.Header.Get("Authorization") != "Bearer "+token {
		t.Errorf("request = %+v, want the remote address, the escaped URI, a non-nil body and the token", got)
	}
}

func TestLocalUsesFirstFinalStatus(t *testing.T) {
	c := local(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusContinue)
		w.WriteHeader(http.StatusNotFound)
		w.WriteHeader(http.StatusOK)
		io.WriteString(w, `{"detail":"no such account"}`)
	})
	wantError(t, errorOf(c.Account(t.Context(), "alice")), mail.NotFound, "no such account")
}

func TestLocalStreamStopsHandlerWhenCallerLeaves(t *testing.T) {
	written, done := 0, make(chan struct{})
	c := local(func(w http.ResponseWriter, _ *http.Request) {
		defer close(done)
		for ; written < 1000; written++ {
			if _, err := io.WriteString(w, aliceLine); err != nil {
				return
			}
		}
	})
	for _, err := range c.Accounts(t.Context(), client.Page{}) {
		check(t, err)
		break
	}
	await(t, done, "the handler to return")
	if written != 1 {
		t.Errorf("the handler wrote %d lines, want only the one that was read", written)
	}
}

func TestLocalHandlerPanicIsAnError(t *testing.T) {
	c := local(func(http.ResponseWriter, *http.Request) { panic("handler bug") })
	wantError(t, c.RemoveAccount(t.Context(), "alice"), mail.Unavailable, "unexpected EOF")
	wantError(t, errorOf(collect(t, local(abortAfter(aliceLine)).Accounts(t.Context(), client.Page{}))), mail.Unavailable, "unexpected EOF")
}

func TestLocalCancelDoesNotWaitForHandler(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	returned, done := make(chan struct{}), make(chan struct{})
	var writeErr error
	c := local(func(w http.ResponseWriter, _ *http.Request) {
		defer close(done)
		cancel()
		await(t, returned, "the call to return")
		_, writeErr = io.WriteString(w, aliceLine)
	})
	if _, err := c.Status(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v, want context.Canceled", err)
	}
	close(returned)
	await(t, done, "the handler to return")
	if writeErr == nil {
		t.Error("the handler could write after the cancellation")
	}
}
