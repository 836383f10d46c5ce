package browser

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/webauthn"
	"github.com/chromedp/chromedp"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// localhostFixture starts a server with the operator marloes. Its portal URL uses the name localhost, because
// browsers do not allow passkeys for IP addresses.
func localhostFixture(t *testing.T) *fixture {
	t.Helper()
	port := harness.FreePort(t)
	url := "http://localhost:" + port
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"api.address": "127.0.0.1:" + port, "portal.url": url, "relay.listen": []string{}}))
	s.Start()
	fx := &fixture{URL: url, Data: s.Data}
	output := fx.cli(t, "user", "add", "marloes")
	password := regexp.MustCompile(`[a-z2-9]{20,}`).FindString(output)
	if password == "" {
		t.Fatalf("there is no password in %q", output)
	}
	fx.Doors = append(fx.Doors, struct{ Role, Name, Password string }{"operator", "marloes", password})
	return fx
}

// authenticator is a virtual WebAuthn authenticator that stores passkeys and supports user verification.
type authenticator struct {
	tab *browserTab
	id  webauthn.AuthenticatorID
}

func (b *browserTab) addAuthenticator() *authenticator {
	b.t.Helper()
	a := &authenticator{tab: b}
	a.call(func(ctx context.Context, tab *chromedp.Target) error {
		if _, err := cdp.Call(ctx, tab, webauthn.Enable, webauthn.EnableParams{}); err != nil {
			return err
		}
		got, err := cdp.Call(ctx, tab, webauthn.AddVirtualAuthenticator, webauthn.AddVirtualAuthenticatorParams{Options: &webauthn.VirtualAuthenticatorOptions{
			Protocol: "ctap2", Transport: "internal", HasResidentKey: true, HasUserVerification: true, IsUserVerified: true, AutomaticPresenceSimulation: true}})
		a.id = got.AuthenticatorID
		return err
	})
	return a
}

func (a *authenticator) call(f func(context.Context, *chromedp.Target) error) {
	a.tab.t.Helper()
	a.tab.do(chromedp.Func(f))
}

// setUserVerified sets whether user verification succeeds from now on.
func (a *authenticator) setUserVerified(verified bool) {
	a.tab.t.Helper()
	a.call(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, webauthn.SetUserVerified, webauthn.SetUserVerifiedParams{AuthenticatorID: a.id, IsUserVerified: verified})
		return err
	})
}

func TestPasskeyInsteadOfAPassword(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := localhostFixture(t)
	b := newTab(t, fx, displayMode{}).logIn("marloes")
	a := b.addAuthenticator()
	b.open("/me")
	b.click("Add a passkey")
	b.fill("name", `<b>my</b> laptop`)
	b.clickButton("Add passkey")
	b.waitForText("Passkey <b>my</b> laptop added.")

	b.open("/me/passkey")
	b.fill("name", "the same")
	b.clickButton("Add passkey")
	b.waitForText("This device already has a passkey for your account.")

	b.clickButton("Log out")
	b.waitForText("Log in with a passkey")
	b.open("/login?next=/people")
	a.setUserVerified(false)
	b.clickButton("Log in with a passkey")
	b.waitForText("The passkey request failed or was canceled.")
	a.setUserVerified(true)
	b.clickButton("Log in with a passkey")
	b.waitForText("Log out")
	if b.path() != "/people" {
		t.Fatalf("the browser is at %s:\n%s", b.path(), b.text())
	}

	b.open("/me")
	b.click("Remove")
	b.expectText("Passkey removed.")
	b.open("/login")
	b.clickButton("Log in with a passkey")
	b.waitForText("Login with this passkey failed.")
}

// clickButton clicks a button that is handled by a script. Unlike click, it does not wait for navigation, because
// there may be none.
func (b *browserTab) clickButton(label string) {
	b.t.Helper()
	b.do(chromedp.Click(chromedp.Search(`//button[normalize-space()="` + label + `"]`)))
}

// waitForText waits until the page contains want.
func (b *browserTab) waitForText(want string) {
	b.t.Helper()
	harness.Retry(b.t, "the page contains "+want, func() error {
		text, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](`document.body ? document.body.innerText : ""`))
		if err == nil && !strings.Contains(text, want) {
			err = fmt.Errorf("its text is:\n%s", text)
		}
		return err
	})
}

// Passkeys are not offered if scripts are disabled or the portal is opened at another origin.
func TestPasskeyIsOfferedOnlyWhereItWorks(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := localhostFixture(t)
	byAddress := *fx
	byAddress.URL = strings.Replace(fx.URL, "localhost", "127.0.0.1", 1)
	for name, b := range map[string]*browserTab{"no scripts": newTab(t, fx, displayMode{noScripts: true}), "another address": newTab(t, &byAddress, displayMode{})} {
		b.open("/login")
		if strings.Contains(b.text(), "passkey") {
			t.Errorf("%s: the login page offers a passkey:\n%s", name, b.text())
		}
		b.logIn("marloes")
		b.open("/me/passkey")
		b.expectText("in a browser that supports passkeys", fx.URL)
		if strings.Contains(b.text(), "Add passkey") {
			t.Errorf("%s: there is a button that does nothing", name)
		}
	}
}
