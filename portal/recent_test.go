package portal_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

func TestAnOldOpenIDAuthenticationIsRepeatedWithMaxAge(t *testing.T) {
	t.Parallel()
	issuer := harness.NewOIDCIssuer()
	defer issuer.Close()
	h := build(t, map[string]string{"portal.oidc.issuer": issuer.URL, "portal.oidc.client_id": issuer.ClientID, "portal.oidc.secret": issuer.Secret,
		"portal.oidc.operators": "admins", "portal.oidc.name": "Lijnwerk"})
	const again = "/login/staff?again=1&next=/people/add"
	b := h.browser()
	for _, authTime := range []any{nil, time.Now().Add(-9 * time.Hour).Unix()} {
		issuer.SetClaims(map[string]any{"sub": "17", "groups": []string{"admins"}, "auth_time": authTime}, nil)
		b.open("/login/staff").reads("/")
		b.open("/people/add").reads("/login", "requires a login within the last 30 minutes")
		b.send("/cluster/tokens").reads("/login", "requires a login within the last 30 minutes")
		b.open(again).reads("/login/issuer", "Lijnwerk did not confirm")
	}
	issuer.SetClaims(map[string]any{"sub": "17", "groups": []string{"admins"}}, nil) // auth_time only with max_age
	b.open(again).reads("/people/add")
}

func TestACustomerWithoutAPasswordLogsInAgainByLink(t *testing.T) {
	t.Parallel()
	h := build(t, nil)
	password := h.customer("jansen")
	contact := mail.Address("info@jansen.example")
	h.must(h.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Contact: &contact}))
	b := h.browser()
	b.send("/login/link", "mail", "jansen", "next", "/my/sending")
	next := b.open(h.letter("jansen")).find(`name="next" value="`, `"`)
	b.send("/link", "next", next).reads("/my/sending")
	b.open("/login?again=1&next=/my/sending").reads("/login", "Send login link", "logs you out on all devices")

	h.browser().logIn("jansen", password)
	b.send("/login/link", "mail", "jansen", "again", "1").reads("/login", "a login link is on its way")
	for one, err := range h.admin.Sessions(t.Context(), "account/jansen") {
		t.Errorf("a session that can read the link is left: %+v, %v", one, err)
	}
}

func TestTheAddressLimitIsNotShownAsWrongCodes(t *testing.T) {
	t.Parallel()
	h := build(t, map[string]string{"signin.guesses": "3"})
	const secret = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"
	password, b := h.person("pieter", "operator"), h.browser()
	b.logIn("pieter", password)
	b.send("/me/factor", "secret", secret, "code", codeOf(t, secret, 0))
	b.logIn("pieter", password)
	// A network where the user has logged in has room for 30 failures, and regains one every two minutes.
	// Passwords above the length limit count without being hashed.
	var guesses sync.WaitGroup
	for i := range 40 {
		guesses.Go(func() { h.browser().logIn("pieter", strings.Repeat("x", pwhash.MaxPasswordBytes+1+i)) })
	}
	guesses.Wait()
	b.send("/login/code", "code", "000000").reads("/login/code", "Too many attempts from your IP address")
}
