package browser

import (
	"context"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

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
	bin, err := harness.Program(scratch)
	if err != nil {
		t.Fatal(err)
	}
	var ports harness.Ports
	dir, port := t.TempDir(), ports.Free(t)
	w := &town{URL: "http://localhost:" + port, Data: filepath.Join(dir, "data"), program: bin}
	file := filepath.Join(dir, "bsmtpd.yaml")
	if err := (harness.Settings{
		"node.data_dir": w.Data, "node.hostname": "mx1.provider.example", "api.address": net.JoinHostPort("127.0.0.1", port), "portal.url": w.URL,
		"smtpd.listen": []string{"127.0.0.1:0"}, "relay.listen": []string{}, "login.radius.listen": "127.0.0.1:0",
	}).Write(file); err != nil {
		t.Fatal(err)
	}
	p, err := harness.Start([]string{bin, "serve", "--config", file})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Stop(patience) })
	for end := time.Now().Add(patience); !strings.Contains(p.Log.String(), "ready"); time.Sleep(20 * time.Millisecond) {
		if !p.Alive() || time.Now().After(end) {
			t.Fatalf("the server does not begin:\n%s", p.Log.Tail(30))
		}
	}
	said := w.command(t, "person", "add", "marloes")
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
	p.taps("Add it")
	p.waits("You can log in with the passkey <b>my</b> laptop now.")

	p.open("/me/passkey")
	p.fill("name", "the same")
	p.taps("Add it")
	p.waits("This device has a passkey for you already.")

	p.taps("Log out")
	p.waits("Log in with a passkey")
	p.open("/login?next=/people")
	d.finger(false)
	p.taps("Log in with a passkey")
	p.waits("That did not work, or you have stopped it.")
	d.finger(true)
	p.taps("Log in with a passkey")
	p.waits("Log out")
	if p.at() != "/people" {
		t.Fatalf("she is at %s:\n%s", p.at(), p.text())
	}

	p.open("/me")
	p.press("Remove")
	p.reads("The passkey is gone here.")
	p.open("/login")
	p.taps("Log in with a passkey")
	p.waits("This passkey did not let you in.")
}

// taps presses a button behind which a script stands: it may lead to another page, or not.
func (p *person) taps(word string) {
	p.t.Helper()
	p.do(chromedp.Click(chromedp.Search(`//button[normalize-space()="` + word + `"]`)))
}

// waits until a page says something.
func (p *person) waits(word string) {
	p.t.Helper()
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		text, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](`document.body ? document.body.innerText : ""`))
		if err == nil && strings.Contains(text, word) {
			return
		}
		if time.Now().After(end) {
			p.t.Fatalf("%s does not say %q (%v):\n%s", p.at(), word, err, text)
		}
	}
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
		p.reads("This browser can add none here.", w.URL)
		if strings.Contains(p.text(), "Add it") {
			t.Errorf("%s: there is a button that does nothing", name)
		}
	}
}
