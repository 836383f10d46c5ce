package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc/oidctest"
)

// OIDCIssuer is a fake OpenID Connect provider. It approves every authorization request immediately, for the user
// that SetClaims describes.
type OIDCIssuer struct {
	URL, ClientID, Secret string

	mu           sync.Mutex
	claims       map[string]any
	userInfo     map[string]any
	codes        map[string]url.Values // authorization requests, by authorization code
	refusedScope string
	lastRequest  url.Values // latest authorization request

	key    *ecdsa.PrivateKey
	server *httptest.Server
	keys   oidctest.Server
}

// NewOIDCIssuer starts an OIDCIssuer on loopback.
func NewOIDCIssuer() *OIDCIssuer {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		panic(err) // the system's random source failed
	}
	i := &OIDCIssuer{ClientID: "bsmtpd", Secret: "client secret & more", codes: map[string]url.Values{}, key: key}
	i.keys.PublicKeys = []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "one", Algorithm: "ES256"}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /.well-known/openid-configuration", i.serveDiscovery)
	mux.Handle("GET /keys", &i.keys)
	mux.HandleFunc("GET /auth", i.serveAuth)
	mux.HandleFunc("POST /token", i.serveToken)
	mux.HandleFunc("GET /userinfo", func(w http.ResponseWriter, _ *http.Request) {
		i.mu.Lock()
		defer i.mu.Unlock()
		writeJSON(w, http.StatusOK, i.userInfo)
	})
	i.server = httptest.NewServer(mux)
	i.URL = i.server.URL
	return i
}

// Close stops the issuer's HTTP server.
func (i *OIDCIssuer) Close() { i.server.Close() }

// SetClaims sets the claims for subsequent logins: token for the ID token, and info for the UserInfo endpoint.
func (i *OIDCIssuer) SetClaims(token, info map[string]any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.claims, i.userInfo = token, info
}

// RefuseScope makes the issuer answer a request for scope with invalid_scope, as Keycloak does if the client lacks it.
func (i *OIDCIssuer) RefuseScope(scope string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.refusedScope = scope
}

// LastRequest returns the parameters of the latest authorization request.
func (i *OIDCIssuer) LastRequest() url.Values {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.lastRequest
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(v)
}

func (i *OIDCIssuer) serveDiscovery(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, map[string]any{"issuer": i.URL, "authorization_endpoint": i.URL + "/auth", "token_endpoint": i.URL + "/token",
		"jwks_uri": i.URL + "/keys", "userinfo_endpoint": i.URL + "/userinfo", "scopes_supported": []string{"openid", "groups"},
		"id_token_signing_alg_values_supported": []string{"ES256"}})
}

func (i *OIDCIssuer) serveAuth(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	defer i.mu.Unlock()
	q := r.URL.Query()
	if i.refusedScope != "" && strings.Contains(q.Get("scope"), i.refusedScope) {
		http.Redirect(w, r, q.Get("redirect_uri")+"?"+url.Values{"error": {"invalid_scope"}, "state": {q.Get("state")}}.Encode(), http.StatusFound)
		return
	}
	code := "code" + strconv.Itoa(len(i.codes))
	i.lastRequest, i.codes[code] = q, q
	http.Redirect(w, r, q.Get("redirect_uri")+"?"+url.Values{"code": {code}, "state": {q.Get("state")}}.Encode(), http.StatusFound)
}

func (i *OIDCIssuer) serveToken(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	defer i.mu.Unlock()
	name, secret, _ := r.BasicAuth()
	name, _ = url.QueryUnescape(name)
	secret, _ = url.QueryUnescape(secret)
	q := i.codes[r.PostFormValue("code")]
	challenge := sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
	if name != i.ClientID || secret != i.Secret || q == nil || q.Get("code_challenge") != base64.RawURLEncoding.EncodeToString(challenge[:]) {
		writeJSON(w, http.StatusBadRequest, map[string]string{"error": "invalid_grant"})
		return
	}
	i.codes[r.PostFormValue("code")] = nil
	claims := map[string]any{"iss": i.URL, "aud": i.ClientID, "exp": time.Now().Add(time.Minute).Unix(), "iat": time.Now().Unix(), "nonce": q.Get("nonce")}
	if q.Has("max_age") {
		claims["auth_time"] = time.Now().Unix()
	}
	maps.Copy(claims, i.claims)
	payload, err := json.Marshal(claims)
	if err != nil {
		panic(err) // the test supplied invalid claims
	}
	writeJSON(w, http.StatusOK, map[string]any{"access_token": "access", "token_type": "Bearer", "expires_in": 60,
		"id_token": oidctest.SignIDToken(i.key, "one", "ES256", string(payload))})
}
