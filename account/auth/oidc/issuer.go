// Package oidc asks another server who somebody of the provider is: OpenID Connect Core 1.0, with the
// code flow (section 3.1) and PKCE (RFC 7636).
//
// Nothing of a question is kept here, so the answer may come to another node. The browser keeps a random
// text, and state, nonce and verifier are digests of it: only who has it can use the answer.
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
	"unicode"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config says whom is believed, and about what.
type Config struct {
	Issuer   string // https://login.provider.example; empty: nobody
	ClientID string
	Secret   string // of this client; empty: it has none
	Back     string // where browsers come back to
	Claim    string // that has somebody's groups

	Operators, Helpdesk []string // groups
}

// String leaves the secret out.
func (c Config) String() string { return "issuer " + c.Issuer }

// Person is somebody whom the issuer knows. Only Issuer and Subject together are his own.
type Person struct {
	Issuer, Subject, Name string
	Operator, Helpdesk    bool
	Authenticated         time.Time // auth_time of the ID token; zero if it has none
}

// Bounds.
const (
	askLimit   = 10 * time.Second // for one request to the issuer
	trustFor   = time.Hour        // that it is believed about its own addresses; keys are looked for when they change
	keepBytes  = 32
	maxName    = 64 // letters
	maxAddrs   = 4
	maxHeaders = 32 << 10
	maxAnswer  = 1 << 20
)

// Issuer is the server that is asked. Make it with New.
type Issuer struct {
	host host.Host
	http *http.Client

	mu     sync.Mutex // guards the rest; nothing is asked while it is held
	set    Config
	known  *oidc.Provider // nil: not asked yet
	until  time.Time
	chance io.Reader
}

// New makes one that believes nobody until SetConfig.
func New(h host.Host) *Issuer {
	i := &Issuer{host: h, chance: host.Bytes(h.Rand("issuer"))}
	i.http = &http.Client{Timeout: askLimit,
		// The client's secret must not follow a redirection to somebody else.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: bounded{&http.Transport{DialContext: i.dial, MaxResponseHeaderBytes: maxHeaders, IdleConnTimeout: time.Minute,
			TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}}}}
	return i
}

// bounded cuts off answers that are longer than any issuer's.
type bounded struct{ http.RoundTripper }

func (b bounded) RoundTrip(r *http.Request) (*http.Response, error) {
	a, err := b.RoundTripper.RoundTrip(r)
	if err == nil {
		a.Body = struct {
			io.Reader
			io.Closer
		}{io.LimitReader(a.Body, maxAnswer), a.Body}
	}
	return a, err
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

// SetConfig takes new settings.
func (i *Issuer) SetConfig(c Config) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c.Issuer != i.set.Issuer {
		i.known = nil
	}
	i.set = c
}

// Trusted reports whether anybody is believed.
func (i *Issuer) Trusted() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.set.Issuer != ""
}

// provider is what the issuer says about itself, and the settings of now.
func (i *Issuer) provider(ctx context.Context) (*oidc.Provider, Config, error) {
	i.mu.Lock()
	p, until, set := i.known, i.until, i.set
	i.mu.Unlock()
	if set.Issuer == "" {
		return nil, set, mail.Fail(mail.NotFound, "single sign-on is not configured")
	}
	if p != nil && time.Now().Before(until) {
		return p, set, nil
	}
	fresh, err := oidc.NewProvider(oidc.ClientContext(ctx, i.http), set.Issuer)
	switch {
	case err != nil && p != nil:
		return p, set, nil // what it said before is likely to be so still
	case err != nil:
		return nil, set, silent(set, err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.set.Issuer == set.Issuer {
		i.known, i.until = fresh, time.Now().Add(trustFor)
	}
	return fresh, set, nil
}

func silent(set Config, err error) error {
	return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("identity provider %s is unavailable: %w", set.Issuer, host.Plain(err))}
}

// derive gives what stands for a text that only the browser has.
func derive(keep, what string) string {
	h := hmac.New(sha256.New, []byte(keep))
	h.Write([]byte(what))
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil))
}

func (i *Issuer) client(p *oidc.Provider, set Config) *oauth2.Config {
	var about struct {
		Scopes []string `json:"scopes_supported"`
	}
	p.Claims(&about) // who does not say it gets the usual ones
	scopes := []string{oidc.ScopeOpenID, "profile", "email"}
	if slices.Contains(about.Scopes, "groups") {
		scopes = append(scopes, "groups") // others refuse a scope that they do not know
	}
	return &oauth2.Config{ClientID: set.ClientID, ClientSecret: set.Secret, Endpoint: p.Endpoint(), RedirectURL: set.Back, Scopes: scopes}
}

// Ask says where somebody proves who he is, and what his browser keeps until it comes back. again: he is
// to prove it anew, although the issuer knows him.
func (i *Issuer) Ask(ctx context.Context, again bool) (url, keep string, err error) {
	p, set, err := i.provider(ctx)
	if err != nil {
		return "", "", err
	}
	random := make([]byte, keepBytes)
	i.mu.Lock()
	io.ReadFull(i.chance, random) // never fails
	i.mu.Unlock()
	keep = base64.RawURLEncoding.EncodeToString(random)
	more := []oauth2.AuthCodeOption{oidc.Nonce(derive(keep, "nonce")), oauth2.S256ChallengeOption(derive(keep, "verifier"))}
	if again {
		// max_age obliges the issuer to return auth_time (OpenID Connect Core, section 3.1.2.1).
		more = append(more, oauth2.SetAuthURLParam("prompt", "login"), oauth2.SetAuthURLParam("max_age", "0"))
	}
	return i.client(p, set).AuthCodeURL(derive(keep, "state"), more...), keep, nil
}

// Redeem gives whom the issuer has meant. mail.Denied: nobody, or the answer is to another question.
func (i *Issuer) Redeem(ctx context.Context, keep, state, code string) (Person, error) {
	if len(keep) != base64.RawURLEncoding.EncodedLen(keepBytes) || code == "" || subtle.ConstantTimeCompare([]byte(state), []byte(derive(keep, "state"))) != 1 {
		return Person{}, mail.Fail(mail.Denied, "the sign-on response does not match a request from this browser; log in again")
	}
	p, set, err := i.provider(ctx)
	if err != nil {
		return Person{}, err
	}
	ctx = oidc.ClientContext(ctx, i.http)
	token, err := i.client(p, set).Exchange(ctx, code, oauth2.VerifierOption(derive(keep, "verifier")))
	var refused *oauth2.RetrieveError
	if errors.As(err, &refused) {
		return Person{}, mail.Fail(mail.Denied, fmt.Sprintf("%s rejected the authorization code: %.100s", set.Issuer, cmp.Or(plain(refused.ErrorCode), refused.Response.Status)))
	}
	if err != nil {
		return Person{}, silent(set, err)
	}
	raw, _ := token.Extra("id_token").(string)
	id, err := p.Verifier(&oidc.Config{ClientID: set.ClientID}).Verify(ctx, raw)
	if err == nil && subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(derive(keep, "nonce"))) != 1 {
		err = errors.New("nonce mismatch")
	}
	if err == nil && id.Subject == "" {
		err = errors.New("missing subject claim")
	}
	if err != nil {
		return Person{}, mail.Fail(mail.Denied, fmt.Sprintf("invalid ID token from %s: %v", set.Issuer, err))
	}
	return i.person(ctx, p, set, id, token)
}

// person reads what is said of somebody. The groups may stand in the token, or have to be asked for.
func (i *Issuer) person(ctx context.Context, p *oidc.Provider, set Config, id *oidc.IDToken, token *oauth2.Token) (Person, error) {
	said := claims{}
	if err := id.Claims(&said); err != nil {
		return Person{}, silent(set, err)
	}
	var authenticated time.Time
	if seconds, ok := said["auth_time"].(float64); ok { // before UserInfo is merged in
		authenticated = time.Unix(int64(seconds), 0)
	}
	if _, ok := said[set.Claim]; !ok && p.UserInfoEndpoint() != "" {
		more, err := p.UserInfo(ctx, oauth2.StaticTokenSource(token))
		if err != nil {
			return Person{}, silent(set, err)
		}
		rest := claims{}
		// "The sub Claim in the UserInfo Response MUST be verified to exactly match the sub Claim in the
		// ID Token" (OpenID Connect Core, section 5.3.2).
		if more.Subject != id.Subject || more.Claims(&rest) != nil {
			return Person{}, mail.Fail(mail.Denied, "the UserInfo response from "+set.Issuer+" does not match the ID token")
		}
		for name, v := range rest {
			if _, ok := said[name]; !ok {
				said[name] = v
			}
		}
	}
	groups := said.list(set.Claim)
	in := func(any []string) bool {
		return slices.ContainsFunc(groups, func(g string) bool { return slices.Contains(any, g) })
	}
	return Person{Issuer: id.Issuer, Subject: id.Subject, Name: said.name(id.Subject), Operator: in(set.Operators), Helpdesk: in(set.Helpdesk), Authenticated: authenticated}, nil
}

// claims are what is said of somebody, in whatever type the issuer likes.
type claims map[string]any

func (c claims) text(name string) string { s, _ := c[name].(string); return plain(s) }

// list is a claim of several texts, or of one.
func (c claims) list(name string) (out []string) {
	if s, ok := c[name].(string); ok {
		return []string{s}
	}
	all, _ := c[name].([]any)
	for _, v := range all {
		if s, ok := v.(string); ok {
			out = append(out, s)
		}
	}
	return out
}

// name is how people call him. It proves nothing, so an address that nobody has verified is left out.
func (c claims) name(subject string) string {
	address := ""
	if v := c["email_verified"]; v == true || v == "true" {
		address = c.text("email")
	}
	name := []rune(cmp.Or(c.text("preferred_username"), address, c.text("name"), plain(subject)))
	return string(name[:min(len(name), maxName)])
}

// plain leaves out what does not show.
func plain(s string) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || unicode.Is(unicode.Cf, r) {
			return -1
		}
		return r
	}, strings.ToValidUTF8(s, "")))
}
