package acme

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	acmeapi "github.com/mholt/acmez/v3/acme"
)

// challenge is a pending http-01 or tls-alpn-01 challenge. It contains nothing secret.
type challenge struct {
	Type             string `json:"type"`
	Name             string `json:"name"`
	Token            string `json:"token"`
	KeyAuthorization string `json:"key_authorization"`
}

// challengeTable holds the challenges that this node answers, for itself or for a peer. It belongs to one ordering
// node at a time; see lease.
type challengeTable struct {
	mu      sync.Mutex
	owner   string
	expires time.Time
	pending []challenge
}

// update applies a node's lease request. It returns false, and changes nothing, if another node holds the lease.
func (t *challengeTable) update(r leaseRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.owner != r.Node && time.Now().Before(t.expires) {
		return false
	}
	t.owner, t.expires, t.pending = r.Node, time.Now().Add(min(r.TTL, orderTimeout+maxDNSWait)), slices.Clone(r.Challenges)
	return true
}

// find returns the first pending challenge that matches.
func (t *challengeTable) find(match func(challenge) bool) (challenge, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.IndexFunc(t.pending, match); i >= 0 && time.Now().Before(t.expires) {
		return t.pending[i], true
	}
	return challenge{}, false
}

// ServeHTTP answers http-01 challenges (RFC 8555 section 8.3), and 404 to everything else.
func (t *challengeTable) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c, found := t.find(func(c challenge) bool {
		return c.Type == http01 && r.URL.Path == "/.well-known/acme-challenge/"+c.Token
	})
	if !found {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	io.WriteString(w, c.KeyAuthorization)
}

// tlsConfig implements tls.Config.GetConfigForClient to answer tls-alpn-01 challenges (RFC 8737 section 3). It
// returns nil for ordinary clients.
func (t *challengeTable) tlsConfig(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if !slices.Equal(hello.SupportedProtos, []string{acmez.ACMETLS1Protocol}) {
		return nil, nil
	}
	c, found := t.find(func(c challenge) bool { return c.Type == tlsALPN01 && strings.EqualFold(c.Name, hello.ServerName) })
	if !found {
		return nil, errors.New("no tls-alpn-01 challenge is pending for the requested name")
	}
	cert, err := acmez.TLSALPN01ChallengeCert(acmeapi.Challenge{Identifier: acmeapi.Identifier{Type: "dns", Value: c.Name}, KeyAuthorization: c.KeyAuthorization})
	if err != nil {
		return nil, err
	}
	return &tls.Config{Certificates: []tls.Certificate{*cert}, NextProtos: hello.SupportedProtos, MinVersion: tls.VersionTLS12, SessionTicketsDisabled: true}, nil
}
