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
	fx := startNode(t, map[string]string{"portal.oidc.issuer": issuer.URL, "portal.oidc.client_id": issuer.ClientID, "portal.oidc.secret": issuer.Secret,
		"portal.oidc.operators": "admins", "portal.oidc.name": "Lijnwerk"})
	const again = "/login/staff?again=1&next=/new-user"
	b := fx.newBrowser()
	for _, authTime := range []any{nil, time.Now().Add(-9 * time.Hour).Unix()} {
		issuer.SetClaims(map[string]any{"sub": "17", "groups": []string{"admins"}, "auth_time": authTime}, nil)
		b.get("/login/staff").wantPage("/")
		b.get("/new-user").wantPage("/login", "requires a login within the last 30 minutes")
		b.post("/cluster/tokens").wantPage("/login", "requires a login within the last 30 minutes")
		b.get(again).wantPage("/login/issuer", "Lijnwerk did not confirm")
	}
	// the issuer now sends auth_time only if max_age is requested
	issuer.SetClaims(map[string]any{"sub": "17", "groups": []string{"admins"}}, nil)
	b.get(again).wantPage("/new-user")
}

func TestACustomerWithoutAPasswordLogsInAgainByLink(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	password := fx.addCustomer("jansen")
	contact := mail.Address("info@jansen.example")
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Contact: &contact}))
	b := fx.newBrowser()
	b.post("/login/link", "mail", "jansen", "next", "/my/sending")
	next := b.get(fx.loginLink("jansen")).extract(`name="next" value="`, `"`)
	b.post("/link", "next", next).wantPage("/my/sending")
	b.get("/login?again=1&next=/my/sending").wantPage("/login", "Send login link", "logs you out on all devices")

	fx.newBrowser().logIn("jansen", password)
	b.post("/login/link", "mail", "jansen", "again", "1").wantPage("/login", "a login link is on its way")
	for session, err := range fx.admin.Sessions(t.Context(), "account/jansen") {
		t.Errorf("a session that can read the link is left: %+v, %v", session, err)
	}
}

func TestTheAddressLimitIsNotShownAsWrongCodes(t *testing.T) {
	t.Parallel()
	fx := startNode(t, map[string]string{"auth.max_failures": "3"})
	const secret = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"
	password, b := fx.addUser("pieter", "operator"), fx.newBrowser()
	b.logIn("pieter", password)
	b.post("/me/factor", "secret", secret, "code", totpCode(t, secret, 0))
	b.logIn("pieter", password)
	// A network from which the user has logged in is allowed 30 failures, and regains one every two minutes.
	// Passwords above the length limit count without being hashed.
	var guesses sync.WaitGroup
	for i := range 40 {
		guesses.Go(func() { fx.newBrowser().logIn("pieter", strings.Repeat("x", pwhash.MaxPasswordBytes+1+i)) })
	}
	guesses.Wait()
	b.post("/login/code", "code", "000000").wantPage("/login/code", "Too many attempts from your IP address")
}
