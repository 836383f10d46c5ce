package client_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const token = "test-token"

// request is what the test server received.
type request struct {
	line   string // method and escaped URI, without wire.Prefix
	header http.Header
	body   string
}

// testServer is an HTTP server that records its requests. It is also the client's host.Net, and
// connects every address to itself, so that no test can reach anything else.
type testServer struct {
	host.Net // nil, because the client only calls Dial
	server   *httptest.Server

	mu       sync.Mutex
	requests []request
	dialed   []string // network and address
}

func newUnstartedServer(t *testing.T, handler http.HandlerFunc) *testServer {
	s := &testServer{}
	s.server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		uri, ok := strings.CutPrefix(r.RequestURI, wire.Prefix)
		if err != nil || !ok {
			t.Errorf("request for %s: want prefix %s and a readable body (error %v)", r.RequestURI, wire.Prefix, err)
		}
		s.mu.Lock()
		s.requests = append(s.requests, request{r.Method + " " + uri, r.Header, string(body)})
		s.mu.Unlock()
		handler(w, r)
	}))
	s.server.Config.ErrorLog = log.New(io.Discard, "", 0) // failed TLS handshakes are expected
	t.Cleanup(s.server.Close)
	return s
}

// serve starts a server and returns a client for it that authenticates with token.
func serve(t *testing.T, handler http.HandlerFunc) (*client.Client, *testServer) {
	t.Helper()
	s := newUnstartedServer(t, handler)
	s.server.Start()
	c, err := client.URL(s, s.server.URL, token)
	check(t, err)
	t.Cleanup(c.Close)
	return c, s
}

// Dial implements host.Net.
func (s *testServer) Dial(ctx context.Context, network string, _ netip.Addr, address string) (net.Conn, error) {
	s.mu.Lock()
	s.dialed = append(s.dialed, network+" "+address)
	s.mu.Unlock()
	return new(net.Dialer).DialContext(ctx, "tcp", s.server.Listener.Addr().String())
}

// takeRequests returns the requests since the previous call.
func (s *testServer) takeRequests() []request {
	s.mu.Lock()
	defer s.mu.Unlock()
	requests := s.requests
	s.requests = nil
	return requests
}

// takeRequest returns the only request since the previous call.
func (s *testServer) takeRequest(t *testing.T) request {
	t.Helper()
	requests := s.takeRequests()
	if len(requests) != 1 {
		t.Fatalf("the server received %d requests, want 1: %v", len(requests), requests)
	}
	return requests[0]
}

func (s *testServer) wantRequests(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, r := range s.takeRequests() {
		got = append(got, r.line)
	}
	if !slices.Equal(got, want) {
		t.Errorf("requests:\n got %q\nwant %q", got, want)
	}
}

func (s *testServer) wantDialed(t *testing.T, want ...string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.dialed, want) {
		t.Errorf("dialed %q, want %q", s.dialed, want)
	}
}

func respond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

var noContent = respond(http.StatusNoContent, "")

// abortAfter sends the start of a response and then drops the connection.
func abortAfter(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, body)
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}
}

// collect reads a stream to its end. Nothing may follow an error.
func collect[T any](t *testing.T, stream iter.Seq2[T, error]) (values []T, last error) {
	t.Helper()
	for v, err := range stream {
		if last != nil {
			t.Errorf("the stream continued after %v", last)
		}
		if last = err; err == nil {
			values = append(values, v)
		}
	}
	return values, last
}

// errorOf discards the result of a call.
func errorOf[T any](_ T, err error) error { return err }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that err is a *mail.Error of a kind whose message contains text.
func wantError(t *testing.T, err error, kind mail.Kind, text string) {
	t.Helper()
	var e *mail.Error
	if !errors.As(err, &e) || e.Kind != kind || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %.300v (%s), want a *mail.Error of kind %s with %q", err, mail.KindOf(err), kind, text)
	}
}
