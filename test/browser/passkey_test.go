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

// localhost is a server whose pages have a name, for browsers keep no passkeys for an address. marloes may
// log in there.
func localhost(t *testing.T) *town {
	t.Helper()
	port := harness.FreePort(t)
	url := "http://localhost:" + port
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"api.address": "127.0.0.1:" + port, "portal.url": url, "relay.listen": []string{}}))
	s.Start()
	w := &town{URL: url, Data: s.Data}
	said := w.command(t, "user", "add", "marloes")
	password := regexp.MustCompile(`[a-z2-9]{20,}`).FindString(said)
	if password == "" {
		t.Fatalf("there is no password in %q", said)
	}
	w.Doors = append(w.Doors, struct{ Role, Name, Password string }{"operator", "marloes", password})
	return w
}

// device is one that has passkeys, and knows whose finger it is.
type device struct {
	p  *person
	id webauthn.AuthenticatorID
}

func (p *person) hasDevice() *device {
	p.t.Helper()
	d := &device{p: p}
	d.tell(func(ctx context.Context, tab *chromedp.Target) error {
		if _, err := cdp.Call(ctx, tab, webauthn.Enable, webauthn.EnableParams{}); err != nil {
			return err
		}
		got, err := cdp.Call(ctx, tab, webauthn.AddVirtualAuthenticator, webauthn.AddVirtualAuthenticatorParams{Options: &webauthn.VirtualAuthenticatorOptions{
			Protocol: "ctap2", Transport: "internal", HasResidentKey: true, HasUserVerification: true, IsUserVerified: true, AutomaticPresenceSimulation: true}})
		d.id = got.AuthenticatorID
		return err
	})
	return d
}

func (d *device) tell(f func(context.Context, *chromedp.Target) error) {
	d.p.t.Helper()
	d.p.do(chromedp.Func(f))
}

// finger says whose it is from now on.
func (d *device) finger(right bool) {
	d.p.t.Helper()
	d.tell(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, webauthn.SetUserVerified, webauthn.SetUserVerifiedParams{AuthenticatorID: d.id, IsUserVerified: right})
		return err
	})
}

func TestPasskeyInsteadOfAPassword(t *testing.T) {
	tier.Integration(t)
	if *screens != "" {
		t.Skip("only pictures")
	}
	w := localhost(t)
	p := sits(t, w, look{}).logsIn("marloes")
	d := p.hasDevice()
	p.open("/me")
	p.press("Add a passkey")
	p.fill("name", `<b>my</b> laptop`)
	p.taps("Add passkey")
	p.waits("Passkey <b>my</b> laptop added.")

	p.open("/me/passkey")
	p.fill("name", "the same")
	p.taps("Add passkey")
	p.waits("This device already has a passkey for your account.")

	p.taps("Log out")
	p.waits("Log in with a passkey")
	p.open("/login?next=/people")
	d.finger(false)
	p.taps("Log in with a passkey")
	p.waits("The passkey request failed or was canceled.")
	d.finger(true)
	p.taps("Log in with a passkey")
	p.waits("Log out")
	if p.at() != "/people" {
		t.Fatalf("she is at %s:\n%s", p.at(), p.text())
	}

	p.open("/me")
	p.press("Remove")
	p.reads("Passkey removed.")
	p.open("/login")
	p.taps("Log in with a passkey")
	p.waits("Login with this passkey failed.")
}

// taps presses a button behind which a script stands: it may lead to another page, or not.
func (p *person) taps(word string) {
	p.t.Helper()
	p.do(chromedp.Click(chromedp.Search(`//button[normalize-space()="` + word + `"]`)))
}

// waits until a page says something.
func (p *person) waits(word string) {
	p.t.Helper()
	harness.Retry(p.t, "the page contains "+word, func() error {
		text, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](`document.body ? document.body.innerText : ""`))
		if err == nil && !strings.Contains(text, word) {
			err = fmt.Errorf("its text is:\n%s", text)
		}
		return err
	})
}

// Where a browser cannot, nobody is offered what does not work.
func TestPasskeyIsOfferedOnlyWhereItWorks(t *testing.T) {
	tier.Integration(t)
	if *screens != "" {
		t.Skip("only pictures")
	}
	w := localhost(t)
	byAddress := *w
	byAddress.URL = strings.Replace(w.URL, "localhost", "127.0.0.1", 1)
	for name, p := range map[string]*person{"no scripts": sits(t, w, look{noScripts: true}), "another address": sits(t, &byAddress, look{})} {
		p.open("/login")
		if strings.Contains(p.text(), "passkey") {
			t.Errorf("%s: the log-in offers one:\n%s", name, p.text())
		}
		p.logsIn("marloes")
		p.open("/me/passkey")
		p.reads("in a browser that supports passkeys", w.URL)
		if strings.Contains(p.text(), "Add passkey") {
			t.Errorf("%s: there is a button that does nothing", name)
		}
	}
}
