package oidc

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// callback holds the values that a browser presents when it returns from the identity provider.
type callback struct{ seed, state, code string }

func authorize(t *testing.T, i *Issuer) callback {
	t.Helper()
	address, seed, err := i.AuthURL(t.Context(), false, false)
	if err != nil {
		t.Fatal(err)
	}
	c := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	r, err := c.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	redirect, err := url.Parse(r.Header.Get("Location"))
	if err != nil || !strings.HasPrefix(redirect.String(), "https://mail.provider.example/login/issuer?") {
		t.Fatalf("the browser is sent to %s: %v", redirect, err)
	}
	return callback{seed, redirect.Query().Get("state"), redirect.Query().Get("code")}
}

func startIssuer(t *testing.T) (*harness.OIDCIssuer, Config) {
	idp := harness.NewOIDCIssuer()
	t.Cleanup(idp.Close)
	return idp, Config{Issuer: idp.URL, ClientID: idp.ClientID, ClientSecret: idp.Secret, RedirectURL: "https://mail.provider.example/login/issuer",
		GroupsClaim: "groups", OperatorGroups: []string{"mail-admins"}, HelpdeskGroups: []string{"support", "sales"}}
}

// The login starts on one node and the callback arrives at another.
func TestRedeemValidatesTokenAndReturnsUser(t *testing.T) {
	idp, c := startIssuer(t)
	one, two := New(host.System()), New(host.System())
	one.SetConfig(c)
	two.SetConfig(c)
	type claimSet = map[string]any
	for name, tc := range map[string]struct {
		token, info claimSet
		want        string
	}{
		"groups in the token":   {claimSet{"sub": "17", "groups": []string{"x", "mail-admins"}, "preferred_username": "anna"}, nil, "17 anna operator"},
		"one group":             {claimSet{"sub": "17", "groups": "sales", "name": "Anna"}, nil, "17 Anna helpdesk"},
		"groups when asked":     {claimSet{"sub": "17"}, claimSet{"sub": "17", "groups": []string{"support"}, "email": "anna@x.example", "email_verified": "true"}, "17 anna@x.example helpdesk"},
		"an unverified address": {claimSet{"sub": "17", "groups": []string{}, "email": "boss@x.example"}, nil, "17 17"},
		"a name with tricks":    {claimSet{"sub": "17", "groups": []string{}, "preferred_username": "a\u202enna\n<b>"}, nil, "17 anna<b>"},
		"of another person":     {claimSet{"sub": "17"}, claimSet{"sub": "18", "groups": []string{"mail-admins"}}, "does not match the ID token"},
		"no sub":                {claimSet{"groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"for another client":    {claimSet{"sub": "17", "aud": "webmail", "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"of another issuer":     {claimSet{"sub": "17", "iss": "https://evil.example", "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"too old":               {claimSet{"sub": "17", "exp": time.Now().Add(-time.Hour).Unix(), "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"to another question":   {claimSet{"sub": "17", "nonce": "x", "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
	} {
		idp.SetClaims(tc.token, tc.info)
		cb := authorize(t, one)
		p, err := two.Redeem(t.Context(), cb.seed, cb.state, cb.code)
		got := strings.TrimSpace(p.Subject + " " + p.Name)
		if p.Operator {
			got += " operator"
		}
		if p.Helpdesk {
			got += " helpdesk"
		}
		if err != nil {
			got = err.Error()
			if mail.KindOf(err) != mail.Denied {
				t.Errorf("%s: %v", name, err)
			}
		}
		if !strings.HasSuffix(got, tc.want) && !(err != nil && strings.Contains(got, tc.want)) || err == nil && p.Issuer != idp.URL {
			t.Errorf("%s: %s of %s, want %s", name, got, p.Issuer, tc.want)
		}
	}
	if q := idp.LastRequest(); q.Get("code_challenge_method") != "S256" || q.Get("nonce") == "" || q.Get("scope") != "openid profile email groups" {
		t.Errorf("it was asked %v", q)
	}
}

func TestCodeIsSingleUseAndBoundToBrowser(t *testing.T) {
	idp, c := startIssuer(t)
	i := New(host.System())
	if _, _, err := i.AuthURL(t.Context(), false, false); mail.KindOf(err) != mail.NotFound || i.Enabled() {
		t.Errorf("no issuer is trusted, but got: %v", err)
	}
	i.SetConfig(c)
	idp.SetClaims(map[string]any{"sub": "17", "groups": []string{"mail-admins"}}, nil)
	own, other := authorize(t, i), authorize(t, i)
	for name, cb := range map[string]callback{
		"another user's response to this request": {own.seed, own.state, other.code},
		"another user's state":                    {own.seed, other.state, own.code},
		"another user's browser":                  {other.seed, own.state, own.code},
		"nothing kept":                            {"", derive("", "state"), own.code},
		"no answer":                               {own.seed, own.state, ""},
	} {
		if p, err := i.Redeem(t.Context(), cb.seed, cb.state, cb.code); mail.KindOf(err) != mail.Denied {
			t.Errorf("%s: %v, %v", name, p, err)
		}
	}
	if _, err := i.Redeem(t.Context(), own.seed, own.state, own.code); err != nil {
		t.Error(err)
	}
	if p, err := i.Redeem(t.Context(), own.seed, own.state, own.code); mail.KindOf(err) != mail.Denied {
		t.Errorf("a second time: %v, %v", p, err)
	}
	if text := fmt.Sprintf("%v %+v %s", c, c, c); strings.Contains(text, idp.Secret) {
		t.Errorf("the formatted settings expose the secret: %s", text)
	}
	idp.Close()
	i.SetConfig(Config{Issuer: "http://127.0.0.1:1"})
	if _, _, err := i.AuthURL(t.Context(), false, false); mail.KindOf(err) != mail.Unavailable {
		t.Errorf("an issuer that is not there: %v", err)
	}
}
