// Package oidc implements single sign-on for the provider's staff with OpenID Connect Core 1.0, using the
// authorization code flow (section 3.1) and PKCE (RFC 7636). An [Issuer] is the client of the identity provider,
// and returns the authenticated [User].
//
// The server keeps no state for a login in progress, so the callback may arrive at any node. The browser keeps a
// random seed from which the state, nonce and PKCE verifier are derived, so only that browser can redeem the code.
package oidc

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config identifies the identity provider and maps its groups to roles.
type Config struct {
	Issuer       string // such as https://login.provider.example; empty to disable single sign-on
	ClientID     string
	ClientSecret string // empty for a public client
	RedirectURL  string // callback URL to which the browser returns
	GroupsClaim  string // name of the claim that lists a user's groups

	OperatorGroups, SupportGroups, HelpdeskGroups []string // groups that grant each role
}

// String implements fmt.Stringer. It omits the client secret.
func (c Config) String() string { return "issuer " + c.Issuer }

// User is a user authenticated by the identity provider. Only Issuer and Subject together identify the user
// uniquely.
type User struct {
	Issuer, Subject, Name       string
	Operator, Support, Helpdesk bool
	AuthTime                    time.Time // auth_time of the ID token; zero if it has none
}

// Limits.
const (
	requestTimeout   = 10 * time.Second // for one request to the issuer
	discoveryTTL     = time.Hour        // cache lifetime of the discovery document; keys are fetched when they change
	seedBytes        = 32
	maxNameLen       = 64 // characters
	maxAddrs         = 4
	maxHeaderBytes   = 32 << 10
	maxResponseBytes = 1 << 20
)

// Issuer is the client of an OpenID Connect identity provider. Create it with New.
type Issuer struct {
	host host.Host
	http *http.Client

	mu      sync.Mutex // guards the fields below; not held during requests
	cfg     Config
	cached  *oidc.Provider // nil until discovery has succeeded
	expires time.Time
	rand    io.Reader
}

// New returns an Issuer that is disabled until SetConfig is called.
func New(h host.Host) *Issuer {
	i := &Issuer{host: h, rand: host.RandReader(h.Rand("issuer"))}
	i.http = &http.Client{Timeout: requestTimeout,
		// Do not follow redirects, which could send the client secret to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: limitedTransport{&http.Transport{DialContext: i.dial, MaxResponseHeaderBytes: maxHeaderBytes, IdleConnTimeout: time.Minute,
			TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}}}}
	return i
}

// limitedTransport truncates response bodies at maxResponseBytes.
type limitedTransport struct{ http.RoundTripper }

func (t limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.LimitReader(resp.Body, maxResponseBytes), resp.Body}
	}
	return resp, err
}

func (i *Issuer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs := []netip.Addr{}
	if a, perr := netip.ParseAddr(name); perr == nil {
		addrs = append(addrs, a)
	} else if addrs, _, err = i.host.DNS.Addrs(ctx, name); err != nil {
		return nil, err
	}
	err = fmt.Errorf("no IP address found for %s", name)
	for _, a := range addrs[:min(len(addrs), maxAddrs)] {
		var c net.Conn
		if c, err = i.host.Net.Dial(ctx, "tcp", netip.Addr{}, net.JoinHostPort(a.Unmap().String(), port)); err == nil {
			return c, nil
		}
	}
	return nil, err
}

// SetConfig applies a new configuration.
func (i *Issuer) SetConfig(c Config) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c.Issuer != i.cfg.Issuer {
		i.cached = nil
	}
	i.cfg = c
}

// Enabled reports whether an identity provider is configured.
func (i *Issuer) Enabled() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.cfg.Issuer != ""
}

// provider returns the identity provider's metadata, from the cache or by discovery, and the current configuration.
func (i *Issuer) provider(ctx context.Context) (*oidc.Provider, Config, error) {
	i.mu.Lock()
	p, expires, cfg := i.cached, i.expires, i.cfg
	i.mu.Unlock()
	if cfg.Issuer == "" {
		return nil, cfg, mail.Fail(mail.NotFound, "single sign-on is not configured")
	}
	if p != nil && time.Now().Before(expires) {
		return p, cfg, nil
	}
	fresh, err := oidc.NewProvider(oidc.ClientContext(ctx, i.http), cfg.Issuer)
	switch {
	case err != nil && p != nil:
		return p, cfg, nil // the expired metadata is probably still correct
	case err != nil:
		return nil, cfg, unavailableError(cfg, err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cfg.Issuer == cfg.Issuer {
		i.cached, i.expires = fresh, time.Now().Add(discoveryTTL)
	}
	return fresh, cfg, nil
}

func unavailableError(cfg Config, err error) error {
	return mail.Failf(mail.Unavailable, "identity provider %s is unavailable: %w", cfg.Issuer, host.SimplifyError(err))
}

// derive returns the state, nonce or verifier, as selected by label, for the browser's seed.
func derive(seed, label string) string {
	h := hmac.New(sha256.New, []byte(seed))
	h.Write([]byte(label))
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil))
}

func oauthConfig(p *oidc.Provider, cfg Config) *oauth2.Config {
	return &oauth2.Config{ClientID: cfg.ClientID, ClientSecret: cfg.ClientSecret, Endpoint: p.Endpoint(), RedirectURL: cfg.RedirectURL,
		Scopes: []string{oidc.ScopeOpenID, "profile", "email"}}
}

// AuthURL returns the authorization URL and a seed that the browser must keep until the callback. If forceLogin is
// set, the user must authenticate again even if they have a session at the identity provider. The scope groups is
// requested if the provider advertises it, unless standardScopes is set.
func (i *Issuer) AuthURL(ctx context.Context, forceLogin, standardScopes bool) (url, seed string, err error) {
	p, cfg, err := i.provider(ctx)
	if err != nil {
		return "", "", err
	}
	random := make([]byte, seedBytes)
	i.mu.Lock()
	io.ReadFull(i.rand, random) // never fails
	i.mu.Unlock()
	seed = base64.RawURLEncoding.EncodeToString(random)
	opts := []oauth2.AuthCodeOption{oidc.Nonce(derive(seed, "nonce")), oauth2.S256ChallengeOption(derive(seed, "verifier"))}
	if forceLogin {
		// max_age obliges the issuer to return auth_time (OpenID Connect Core, section 3.1.2.1).
		opts = append(opts, oauth2.SetAuthURLParam("prompt", "login"), oauth2.SetAuthURLParam("max_age", "0"))
	}
	var metadata struct {
		Scopes []string `json:"scopes_supported"`
	}
	p.Claims(&metadata) // on failure, only the standard scopes are requested
	client := oauthConfig(p, cfg)
	if !standardScopes && slices.Contains(metadata.Scopes, "groups") {
		client.Scopes = append(client.Scopes, "groups")
	}
	return client.AuthCodeURL(derive(seed, "state"), opts...), seed, nil
}

// Redeem exchanges an authorization code and returns the authenticated user. It returns mail.Denied if the code or
// ID token is invalid, or if the response does not belong to seed.
func (i *Issuer) Redeem(ctx context.Context, seed, state, code string) (User, error) {
	if len(seed) != base64.RawURLEncoding.EncodedLen(seedBytes) || code == "" || subtle.ConstantTimeCompare([]byte(state), []byte(derive(seed, "state"))) != 1 {
		return User{}, mail.Fail(mail.Denied, "the sign-on response does not match a request from this browser; log in again")
	}
	p, cfg, err := i.provider(ctx)
	if err != nil {
		return User{}, err
	}
	ctx = oidc.ClientContext(ctx, i.http)
	token, err := oauthConfig(p, cfg).Exchange(ctx, code, oauth2.VerifierOption(derive(seed, "verifier")))
	if retrieveErr, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		return User{}, mail.Failf(mail.Denied, "%s rejected the authorization code: %.100s", cfg.Issuer, cmp.Or(stripUnprintable(retrieveErr.ErrorCode), retrieveErr.Response.Status))
	}
	if err != nil {
		return User{}, unavailableError(cfg, err)
	}
	raw, _ := token.Extra("id_token").(string)
	id, err := p.Verifier(&oidc.Config{ClientID: cfg.ClientID}).Verify(ctx, raw)
	if err == nil && subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(derive(seed, "nonce"))) != 1 {
		err = errors.New("nonce mismatch")
	}
	if err == nil && id.Subject == "" {
		err = errors.New("missing subject claim")
	}
	if err != nil {
		return User{}, mail.Failf(mail.Denied, "invalid ID token from %s: %v", cfg.Issuer, err)
	}
	return i.loadUser(ctx, p, cfg, id, token)
}

// loadUser builds a User from the claims of the ID token. If the token has no groups claim, it queries the UserInfo
// endpoint.
func (i *Issuer) loadUser(ctx context.Context, p *oidc.Provider, cfg Config, id *oidc.IDToken, token *oauth2.Token) (User, error) {
	userClaims := claims{}
	if err := id.Claims(&userClaims); err != nil {
		return User{}, unavailableError(cfg, err)
	}
	var authTime time.Time
	if seconds, ok := userClaims["auth_time"].(float64); ok { // before UserInfo is merged in
		authTime = time.Unix(int64(seconds), 0)
	}
	if _, ok := userClaims[cfg.GroupsClaim]; !ok && p.UserInfoEndpoint() != "" {
		info, err := p.UserInfo(ctx, oauth2.StaticTokenSource(token))
		if err != nil {
			return User{}, unavailableError(cfg, err)
		}
		infoClaims := claims{}
		// "The sub Claim in the UserInfo Response MUST be verified to exactly match the sub Claim in the
		// ID Token" (OpenID Connect Core, section 5.3.2).
		if info.Subject != id.Subject || info.Claims(&infoClaims) != nil {
			return User{}, mail.Fail(mail.Denied, "the UserInfo response from "+cfg.Issuer+" does not match the ID token")
		}
		for name, v := range infoClaims {
			if _, ok := userClaims[name]; !ok {
				userClaims[name] = v
			}
		}
	}
	groups := userClaims.list(cfg.GroupsClaim)
	inAnyGroup := func(wanted []string) bool {
		return slices.ContainsFunc(groups, func(g string) bool { return slices.Contains(wanted, g) })
	}
	return User{
		Issuer: id.Issuer, Subject: id.Subject, Name: userClaims.displayName(id.Subject), AuthTime: authTime,
		Operator: inAnyGroup(cfg.OperatorGroups), Support: inAnyGroup(cfg.SupportGroups), Helpdesk: inAnyGroup(cfg.HelpdeskGroups),
	}, nil
}

// claims holds the claims about a user. Their JSON types vary between identity providers.
type claims map[string]any

func (c claims) text(name string) string { s, _ := c[name].(string); return stripUnprintable(s) }

// list returns the values of a claim that is a string or an array of strings.
func (c claims) list(name string) (out []string) {
	if s, ok := c[name].(string); ok {
		return []string{s}
	}
	values, _ := c[name].([]any)
	for _, v := range values {
		if s, ok := v.(string); ok {
			out = append(out, s)
		}
	}
	return out
}

// displayName returns the name to show for a user. It skips an unverified email address, which proves nothing about
// the user.
func (c claims) displayName(subject string) string {
	address := ""
	if v := c["email_verified"]; v == true || v == "true" {
		address = c.text("email")
	}
	name := []rune(cmp.Or(c.text("preferred_username"), address, c.text("name"), stripUnprintable(subject)))
	return string(name[:min(len(name), maxNameLen)])
}

// stripUnprintable removes invalid UTF-8, invisible characters and surrounding white space.
func stripUnprintable(s string) string {
	return strings.TrimSpace(mail.ReplaceUnprintable(strings.ToValidUTF8(s, ""), -1))
}
