package rpc

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/mail"
)

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// clientFor returns a client whose requests all go to handler.
func clientFor(handler http.HandlerFunc) *http.Client {
	return &http.Client{Transport: transport(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		handler(w, r)
		return w.Result(), nil
	})}
}

func responding(status int, body string) *http.Client {
	return clientFor(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	})
}

func failingWith(err error) *http.Client {
	return clientFor(func(w http.ResponseWriter, _ *http.Request) { RespondError(w, err) })
}

type message struct {
	Text string `json:"text"`
}

func TestRequestEncoding(t *testing.T) {
	for _, c := range []struct {
		method  string
		request any
		want    string
	}{
		{http.MethodGet, nil, "GET https://n2/v1/x?a=b "},
		{http.MethodPost, nil, "POST https://n2/v1/x?a=b "},
		{http.MethodPost, message{"hi"}, `POST https://n2/v1/x?a=b {"text":"hi"}`},
		{http.MethodPost, strings.NewReader("a stream"), "POST https://n2/v1/x?a=b a stream"},
	} {
		client := clientFor(func(w http.ResponseWriter, r *http.Request) {
			var body []byte
			if r.Body != nil {
				body, _ = io.ReadAll(r.Body)
			}
			Respond(w, message{r.Method + " " + r.URL.String() + " " + string(body)})
		})
		var got message
		if err := Call(t.Context(), client, c.method, "n2", "/v1/x?a=b", c.request, &got, 100); err != nil || got.Text != c.want {
			t.Errorf("the peer received %q, want %q; error %v", got.Text, c.want, err)
		}
	}
}

func TestErrorKindsAndTexts(t *testing.T) {
	const limit = 20
	for _, c := range []struct {
		client *http.Client
		kind   mail.Kind
		cause  string
	}{
		{clientFor(http.NotFound), mail.NotFound, "the node runs an older build"},
		{failingWith(mail.Fail(mail.Conflict, "no")), mail.Conflict, "no"},
		{failingWith(mail.Fail(mail.NotFound, "no record")), mail.Unavailable, "no record (503 Service Unavailable)"},
		{responding(http.StatusBadRequest, ""), mail.Unavailable, "the request failed (400 Bad Request)"},
		{responding(http.StatusConflict, strings.Repeat("x", maxReasonBytes+1)), mail.Conflict, strings.Repeat("x", maxReasonBytes)},
		{responding(http.StatusOK, ""), mail.Unavailable, "cannot read the response: EOF"},
		{responding(http.StatusOK, `{"text":`), mail.Unavailable, "cannot read the response: unexpected EOF"},
		{responding(http.StatusOK, `{"text":"0123456789"}`), mail.Unavailable, "cannot read the response: the body exceeds the limit of 20 bytes"},
		{nil, mail.Unavailable, "this node has no cluster port"},
	} {
		err := Call(t.Context(), c.client, http.MethodGet, "n2", "/v1/x", nil, new(message), limit)
		if mail.KindOf(err) != c.kind || Cause(err).Error() != c.cause || err.Error() != "n2: "+c.cause {
			t.Errorf("got %v error %.80q, want %v error %.80q", mail.KindOf(err), err, c.kind, c.cause)
		}
	}
}

// Callers relax checks for an older build, so only the peer's own 404 may have the kind NotFound.
func TestConnectionErrorIsUnavailableAndKeepsItsCause(t *testing.T) {
	cause := &mail.Error{Kind: mail.NotFound, Err: syscall.ECONNREFUSED}
	client := &http.Client{Transport: transport(func(*http.Request) (*http.Response, error) { return nil, cause })}
	err := Call(t.Context(), client, http.MethodGet, "n2", "/v1/x", nil, nil, 0)
	if mail.KindOf(err) != mail.Unavailable || !errors.Is(err, syscall.ECONNREFUSED) || Cause(err) != error(cause) {
		t.Errorf("got %v error %q", mail.KindOf(err), err)
	}
}

func TestSuccessWithoutBody(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusNoContent} {
		if err := Call(t.Context(), responding(status, ""), http.MethodPost, "n2", "/v1/x", nil, nil, 0); err != nil {
			t.Errorf("status %d: %v", status, err)
		}
	}
}

func TestReadRequest(t *testing.T) {
	for body, want := range map[string]int{
		`{"text":"012345678"}`:  http.StatusOK, // exactly at the limit
		`{"text":"0123456789"}`: http.StatusBadRequest,
		`{"new field":1}`:       http.StatusOK,
		`{"text":1}`:            http.StatusBadRequest,
		``:                      http.StatusBadRequest,
	} {
		w := httptest.NewRecorder()
		ok := ReadRequest(w, httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body)), new(message), 20)
		if w.Code != want || ok != (want == http.StatusOK) {
			t.Errorf("request %q: got %t and status %d, want status %d", body, ok, w.Code, want)
		}
	}
}
