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

// login is somebody's browser that was sent to the issuer and back.
type login struct{ keep, state, code string }

func sent(t *testing.T, i *Issuer) login {
	t.Helper()
	address, keep, err := i.Ask(t.Context(), false)
	if err != nil {
		t.Fatal(err)
	}
	c := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	r, err := c.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	back, err := url.Parse(r.Header.Get("Location"))
	if err != nil || !strings.HasPrefix(back.String(), "https://mail.provider.example/login/issuer?") {
		t.Fatalf("the browser is sent to %s: %v", back, err)
	}
	return login{keep, back.Query().Get("state"), back.Query().Get("code")}
}

func begin(t *testing.T) (*harness.Issuer, Config) {
	world := harness.NewIssuer()
	t.Cleanup(world.Close)
	return world, Config{Issuer: world.URL, ClientID: world.Client, Secret: world.Secret, Back: "https://mail.provider.example/login/issuer",
		Claim: "groups", Operators: []string{"mail-admins"}, Helpdesk: []string{"support", "sales"}}
}

// The question is one node's, the answer comes to the other.
func TestTheIssuerSaysWhoSomebodyIs(t *testing.T) {
	world, c := begin(t)
	one, two := New(host.System()), New(host.System())
	one.SetConfig(c)
	two.SetConfig(c)
	type said = map[string]any
	for name, w := range map[string]struct {
		token, info said
		want        string
	}{
		"groups in the token":        {said{"sub": "17", "groups": []string{"x", "mail-admins"}, "preferred_username": "anna"}, nil, "17 anna operator"},
		"one group":                  {said{"sub": "17", "groups": "sales", "name": "Anna"}, nil, "17 Anna helpdesk"},
		"groups when asked":          {said{"sub": "17"}, said{"sub": "17", "groups": []string{"support"}, "email": "anna@x.example", "email_verified": "true"}, "17 anna@x.example helpdesk"},
		"an address nobody verified": {said{"sub": "17", "groups": []string{}, "email": "boss@x.example"}, nil, "17 17"},
		"a name with tricks":         {said{"sub": "17", "groups": []string{}, "preferred_username": "a\u202enna\n<b>"}, nil, "17 anna<b>"},
		"of another person":          {said{"sub": "17"}, said{"sub": "18", "groups": []string{"mail-admins"}}, "does not match the ID token"},
		"no sub":                     {said{"groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"for another client":         {said{"sub": "17", "aud": "webmail", "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"of another issuer":          {said{"sub": "17", "iss": "https://evil.example", "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"too old":                    {said{"sub": "17", "exp": time.Now().Add(-time.Hour).Unix(), "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
		"to another question":        {said{"sub": "17", "nonce": "x", "groups": []string{"mail-admins"}}, nil, "invalid ID token"},
	} {
		world.Says(w.token, w.info)
		l := sent(t, one)
		p, err := two.Redeem(t.Context(), l.keep, l.state, l.code)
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
		if !strings.HasSuffix(got, w.want) && !(err != nil && strings.Contains(got, w.want)) || err == nil && p.Issuer != world.URL {
			t.Errorf("%s: %s of %s, want %s", name, got, p.Issuer, w.want)
		}
	}
	if q := world.Asked(); q.Get("code_challenge_method") != "S256" || q.Get("nonce") == "" || q.Get("scope") != "openid profile email groups" {
		t.Errorf("it was asked %v", q)
	}
}

func TestAnAnswerIsGoodOnceAndInOneBrowser(t *testing.T) {
	world, c := begin(t)
	i := New(host.System())
	if _, _, err := i.Ask(t.Context(), false); mail.KindOf(err) != mail.NotFound || i.Trusted() {
		t.Errorf("nobody is believed, and yet: %v", err)
	}
	i.SetConfig(c)
	world.Says(map[string]any{"sub": "17", "groups": []string{"mail-admins"}}, nil)
	mine, his := sent(t, i), sent(t, i)
	for name, l := range map[string]login{
		"his answer with my question": {mine.keep, mine.state, his.code},
		"his state":                   {mine.keep, his.state, mine.code},
		"his browser":                 {his.keep, mine.state, mine.code},
		"nothing kept":                {"", derive("", "state"), mine.code},
		"no answer":                   {mine.keep, mine.state, ""},
	} {
		if p, err := i.Redeem(t.Context(), l.keep, l.state, l.code); mail.KindOf(err) != mail.Denied {
			t.Errorf("%s: %v, %v", name, p, err)
		}
	}
	if _, err := i.Redeem(t.Context(), mine.keep, mine.state, mine.code); err != nil {
		t.Error(err)
	}
	if p, err := i.Redeem(t.Context(), mine.keep, mine.state, mine.code); mail.KindOf(err) != mail.Denied {
		t.Errorf("a second time: %v, %v", p, err)
	}
	if text := fmt.Sprintf("%v %+v %s", c, c, c); strings.Contains(text, world.Secret) {
		t.Errorf("the settings tell their secret: %s", text)
	}
	world.Close()
	i.SetConfig(Config{Issuer: "http://127.0.0.1:1"})
	if _, _, err := i.Ask(t.Context(), false); mail.KindOf(err) != mail.Unavailable {
		t.Errorf("an issuer that is not there: %v", err)
	}
}
