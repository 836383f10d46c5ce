package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const aliceLine, bobLine = `{"login":"alice"}` + "\n", `{"login":"bob"}` + "\n"

// await waits for an event. The timeout only keeps a failing test from hanging.
func await(t *testing.T, event <-chan struct{}, what string) {
	t.Helper()
	select {
	case <-event:
	case <-time.After(time.Minute):
		t.Errorf("timeout waiting for %s", what)
	}
}

// openStream returns a handler that sends one line and then waits for the client to disconnect.
func openStream(t *testing.T) (handler http.HandlerFunc, disconnected <-chan struct{}) {
	done := make(chan struct{})
	return func(w http.ResponseWriter, r *http.Request) {
		defer close(done)
		io.WriteString(w, aliceLine)
		w.(http.Flusher).Flush()
		await(t, r.Context().Done(), "the client to disconnect")
	}, done
}

func TestStreamValuesAreIndependent(t *testing.T) {
	c, _ := serve(t, respond(http.StatusOK, `{"login":"alice","plan":"paid","addresses":["192.0.2.1"]}`+"\n"+`{"login":"bob","addresses":["192.0.2.2"]}`+"\n"))
	want := []wire.Account{{Login: "alice", Plan: "paid", Addresses: []string{"192.0.2.1"}}, {Login: "bob", Addresses: []string{"192.0.2.2"}}}
	if got, err := collect(t, c.Accounts(t.Context(), client.Page{})); !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("Accounts = %+v, %v; want %+v", got, err, want)
	}
}

func TestStreamAcceptsLongLines(t *testing.T) {
	login := strings.Repeat("x", 200<<10) // more than bufio.Scanner accepts by default
	c, _ := serve(t, respond(http.StatusOK, `{"login":"`+login+`"}`+"\n"))
	if got, err := collect(t, c.Accounts(t.Context(), client.Page{})); len(got) != 1 || string(got[0].Login) != login || err != nil {
		t.Errorf("Accounts returned %d values and error %v, want the long login", len(got), err)
	}
}

func TestStreamFailureFollowsCompleteValues(t *testing.T) {
	for _, tc := range []struct {
		name    string
		handler http.HandlerFunc
		kind    mail.Kind
		text    string
	}{
		{"error line", respond(http.StatusOK, aliceLine+`{"problem":{"kind":"broken","detail":"corrupt record"}}`+"\n"+bobLine), mail.Broken, "corrupt record"},
		{"malformed line", respond(http.StatusOK, aliceLine+`{"login":7}`+"\n"+bobLine), mail.Other, "version"},
		{"connection lost between lines", abortAfter(aliceLine), mail.Unavailable, "unexpected EOF"},
		{"connection lost within a line", abortAfter(aliceLine + `{"log`), mail.Unavailable, "interrupted"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, _ := serve(t, tc.handler)
			got, err := collect(t, c.Accounts(t.Context(), client.Page{}))
			wantError(t, err, tc.kind, tc.text)
			if len(got) != 1 || got[0].Login != "alice" {
				t.Errorf("values = %+v, want only alice", got)
			}
		})
	}
}

func TestLeavingStreamClosesConnection(t *testing.T) {
	handler, disconnected := openStream(t)
	c, _ := serve(t, handler)
	for account, err := range c.Accounts(t.Context(), client.Page{}) {
		if account.Login != "alice" || err != nil {
			t.Errorf("first value = %+v, %v; want alice", account, err)
		}
		break
	}
	await(t, disconnected, "the handler to return")
}

func TestCancelDuringStream(t *testing.T) {
	handler, _ := openStream(t)
	c, _ := serve(t, handler)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var errs []error
	for _, err := range c.Accounts(ctx, client.Page{}) {
		errs = append(errs, err)
		cancel()
	}
	if len(errs) != 2 || errs[0] != nil || !errors.Is(errs[1], context.Canceled) {
		t.Errorf("errors = %v, want one value and then context.Canceled", errs)
	}
}

func TestCancelBeforeResponse(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c, _ := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		await(t, r.Context().Done(), "the client to disconnect")
	})
	if _, err := c.Status(ctx); !errors.Is(err, context.Canceled) || mail.KindOf(err) != mail.Unavailable {
		t.Errorf("error = %v, want Unavailable that wraps context.Canceled", err)
	}
}

func TestProgressIsReported(t *testing.T) {
	c, _ := serve(t, respond(http.StatusOK, `{"seen":5,"done":2}`+"\n"+`{"seen":5,"done":5,"final":true}`+"\n"))
	var done []int64
	last, err := c.Act(t.Context(), wire.Action{}, func(p wire.Progress) { done = append(done, p.Done) })
	if !slices.Equal(done, []int64{2, 5}) || last.Done != 5 || !last.Final || err != nil {
		t.Errorf("reported %v, returned %+v, %v; want 2, 5 and the final line", done, last, err)
	}
}

func TestErrorsOfEarlierLinesReachACallerWithoutCallback(t *testing.T) {
	c, _ := serve(t, respond(http.StatusOK, `{"errors":["a"]}`+"\n"+`{"errors":["b"],"final":true}`+"\n"))
	if last, err := c.Act(t.Context(), wire.Action{}, nil); !slices.Equal(last.Errors, []string{"a", "b"}) || err != nil {
		t.Errorf("errors = %q, %v; want a and b", last.Errors, err)
	}
}

func TestInterruptedActionReturnsLastProgress(t *testing.T) {
	const progress = `{"seen":5,"done":2}` + "\n"
	for _, tc := range []struct {
		name, body string
		kind       mail.Kind
		text       string
	}{
		{"no final line", progress, mail.Unavailable, "2 of 5"},
		{"error line", progress + `{"problem":{"kind":"low-space","detail":"disk full"}}` + "\n", mail.LowSpace, "disk full"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, _ := serve(t, respond(http.StatusOK, tc.body))
			last, err := c.Act(t.Context(), wire.Action{}, nil)
			wantError(t, err, tc.kind, tc.text)
			if last.Done != 2 {
				t.Errorf("last progress = %+v, want 2 done", last)
			}
		})
	}
}
