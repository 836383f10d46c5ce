package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"
)

// mockCA is an ACME server for the behavior of other CAs that Pebble lacks. By default it requires no challenge.
type mockCA struct {
	f *fixture

	// intercept may answer a request in place of the default response.
	intercept func(r caRequest)

	listen   []string                   // the node's bound addresses for http-01
	peer     http.RoundTripper          // another node; may be nil
	requests map[string][]time.Duration // by path, since fixture.began; guarded by fixture.mu
}

// caRequest is a decoded request to a mockCA.
type caRequest struct {
	w       *httptest.ResponseRecorder
	path    string
	count   int // of the requests for path, including this one
	payload object
}

type object = map[string]any

const caURL = "https://ca.example"

func (r caRequest) reply(retryAfter string, body object) {
	r.w.Header().Set("Content-Type", "application/json")
	r.w.Header().Set("Retry-After", retryAfter)
	json.NewEncoder(r.w).Encode(body)
}

func (r caRequest) refuse(status int, kind, retryAfter string) {
	r.w.Header().Set("Content-Type", "application/problem+json")
	r.w.Header().Set("Retry-After", retryAfter)
	r.w.WriteHeader(status)
	json.NewEncoder(r.w).Encode(object{"type": acmeapi.ProblemTypeNamespace + kind, "detail": "refused"})
}

type transportFunc func(w *httptest.ResponseRecorder, r *http.Request)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	f(w, r)
	return w.Result(), nil
}

func runWithCA(t *testing.T, name string, test func(*fixture)) {
	t.Run(name, func(t *testing.T) {
		runFixture(t, func(f *fixture) {
			key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			der, _ := x509.MarshalPKCS8PrivateKey(key)
			f.write(accountKeyFile, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
			f.ca = &mockCA{f: f, intercept: func(caRequest) {}, listen: []string{"127.0.0.1:8080"}, requests: map[string][]time.Duration{}}
			test(f)
		})
	})
}

// connect makes m order from the CA.
func (ca *mockCA) connect(m *Manager) {
	m.server.addrs = map[string][]string{"acme.listen": ca.listen}
	m.deps.Peers = func() (*http.Client, []string) {
		if ca.peer == nil {
			return nil, nil
		}
		return &http.Client{Transport: ca.peer}, []string{"mx2"}
	}
	base := transportFunc(func(w *httptest.ResponseRecorder, r *http.Request) { ca.serve(m, w, r) })
	m.order = func(ctx context.Context, key crypto.Signer) ([]byte, error) {
		return m.orderVia(ctx, key, &caTransport{base: base})
	}
}

func (ca *mockCA) serve(m *Manager, w *httptest.ResponseRecorder, request *http.Request) {
	r := caRequest{w: w, path: request.URL.Path}
	ca.f.set(func() {
		ca.requests[r.path] = append(ca.requests[r.path], time.Since(ca.f.began))
		r.count = len(ca.requests[r.path])
	})
	if request.Body != nil {
		var jws struct{ Payload string }
		if err := json.NewDecoder(request.Body).Decode(&jws); err != nil {
			ca.f.t.Errorf("%s: %v", r.path, err)
		}
		data, _ := base64.RawURLEncoding.DecodeString(jws.Payload)
		json.Unmarshal(data, &r.payload)
	}
	w.Header().Set("Replay-Nonce", rand.Text())
	w.Header().Set("Location", caURL+"/resource")
	if ca.intercept(r); w.Body.Len() > 0 {
		return
	}
	switch r.path {
	case "/dir":
		r.reply("", object{"newNonce": caURL + "/nonce", "newAccount": caURL + "/account", "newOrder": caURL + "/order"})
	case "/order":
		r.reply("", object{"status": "ready", "finalize": caURL + "/finalize"})
	case "/chain":
		chain, _ := ca.f.issue(m, m.rsa.store.key)
		w.Header().Set("Content-Type", "application/pem-certificate-chain")
		w.Write(chain)
	default:
		r.reply("", object{"status": "valid", "certificate": caURL + "/chain"})
	}
}

func (ca *mockCA) wantRequests(path string, want ...time.Duration) {
	ca.f.t.Helper()
	ca.f.mu.Lock()
	defer ca.f.mu.Unlock()
	if got := ca.requests[path]; !slices.Equal(got, want) {
		ca.f.t.Errorf("requests for %s at %v, want %v", path, got, want)
	}
}
