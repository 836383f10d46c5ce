package browser

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"bsmtpd/test/harness"
)

// person is somebody in front of a browser, with cookies of his own.
type person struct {
	t    *testing.T
	w    *town
	ctx  context.Context
	look look
}

// look is how somebody looks at pages.
type look struct {
	narrow, dark, noScripts bool
	language                string // nl; empty: en
}

func (l look) String() string {
	var all []string
	for _, one := range []struct {
		is   bool
		name string
	}{{l.narrow, "narrow"}, {l.dark, "dark"}, {l.noScripts, "no scripts"}, {l.language != "", l.language}} {
		if one.is {
			all = append(all, one.name)
		}
	}
	if len(all) == 0 {
		return "wide"
	}
	return strings.Join(all, ", ")
}

// sits puts somebody in front of a browser.
func sits(t *testing.T, w *town, l look) *person {
	t.Helper()
	browser, err := chromium()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("no Chromium here (Debian package chromium)")
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := chromedp.NewContext(browser, chromedp.WithNewBrowserContext())
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil { // the tab lives as long as the context of its first step
		t.Fatal(err)
	}
	p := &person{t, w, ctx, l}
	width, height := int64(1280), int64(900)
	if l.narrow {
		width, height = 360, 740
	}
	scheme := "light"
	if l.dark {
		scheme = "dark"
	}
	p.do(chromedp.EmulateViewport(width, height), chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
		if err == nil && l.noScripts {
			_, err = cdp.Call(ctx, tab, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
		}
		return err
	}))
	if l.language != "" {
		p.open("/language?to=" + l.language)
	}
	return p
}

// run takes one step. Each has its own time, so that a slow machine does not fail in a long story.
func run[T any](p *person, step chromedp.Action[T]) (T, error) {
	ctx, late := context.WithTimeout(p.ctx, harness.Timeout)
	defer late()
	return chromedp.Run(ctx, step)
}

// see is run for what cannot fail.
func see[T any](p *person, step chromedp.Action[T]) T {
	p.t.Helper()
	v, err := run(p, step)
	if err != nil {
		p.t.Fatal(err)
	}
	return v
}

func (p *person) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	see(p, chromedp.Steps(steps...))
}

// goes takes a step that leads to another page, and waits until that page stays. Some pages show what is
// known and lead on by themselves to what has to be asked first (Refresh): whoever leaves in between has
// his own way cut off by theirs, and a picture of a page that goes never comes.
func (p *person) goes(step chromedp.Action[chromedp.Void]) (*network.Response, error) {
	ctx, late := context.WithTimeout(p.ctx, harness.Timeout)
	defer late()
	loads := chromedp.Events(ctx, page.LoadEventFired)
	r, err := chromedp.RunResponse(ctx, step)
	if err != nil || r == nil || r.Headers["Refresh"] == nil {
		return r, err
	}
	seen := 0
	for _, err := range loads {
		if seen++; err != nil || seen == 2 {
			return r, err
		}
	}
	return r, ctx.Err()
}

// open goes to a page and gives its status.
func (p *person) open(path string) int {
	p.t.Helper()
	r, err := p.goes(chromedp.Navigate(p.w.URL + path))
	if err != nil {
		p.t.Fatalf("%s: %v", path, err)
	}
	return int(r.Status)
}

// livesAt gives him an address of his own, as the web server before the pages would tell it.
func (p *person) livesAt(address string) {
	p.t.Helper()
	p.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, network.SetExtraHTTPHeaders, network.SetExtraHTTPHeadersParams{Headers: network.Headers{"X-Forwarded-For": address}})
		return err
	}))
}

// logsIn gives a name and its password.
func (p *person) logsIn(name string) *person {
	p.t.Helper()
	p.open("/login")
	p.fill("login", name)
	p.fill("password", p.w.password(name))
	p.press("Log in", "Log in", "Inloggen")
	if p.at() == "/login" {
		p.t.Fatalf("%s does not get in, and is at %s:\n%s", name, see(p, chromedp.Location()), p.text())
	}
	return p
}

// fill types into a field, by its name.
func (p *person) fill(name, value string) {
	p.t.Helper()
	field := chromedp.CSS(`main [name="` + name + `"]`)
	p.do(chromedp.Clear(field), chromedp.SendKeys(field, value))
}

// tick ticks a box, by its name.
func (p *person) tick(name string) {
	p.t.Helper()
	p.do(chromedp.Click(chromedp.CSS(`main input[type=checkbox][name="` + name + `"]`)))
}

// press presses a button, or follows a link, that says one of these words, and waits for the next page.
func (p *person) press(says ...string) {
	p.t.Helper()
	var paths []string
	for _, word := range says {
		for _, kind := range []string{"button", "a"} {
			paths = append(paths, `//`+kind+`[normalize-space()="`+word+`"]`)
		}
	}
	p.follow(fmt.Sprintf("%q", says), strings.Join(paths, " | "))
}

// follow presses what an XPath finds.
func (p *person) follow(what, path string) {
	p.t.Helper()
	before := p.at()
	// The page has come as a whole, so what is not there now will not come.
	if !see(p, chromedp.Evaluate[bool](fmt.Sprintf("document.evaluate(%q, document, null, XPathResult.BOOLEAN_TYPE).booleanValue", path))) {
		p.t.Fatalf("on %s there is no %s to press:\n%s", before, what, p.text())
	}
	if _, err := p.goes(chromedp.Click(chromedp.Search(path))); err != nil {
		p.t.Fatalf("on %s, %s: %v\n%s", before, what, err, p.text())
	}
}

// at is the path of the page.
func (p *person) at() string {
	p.t.Helper()
	path, _, _ := strings.Cut(strings.TrimPrefix(see(p, chromedp.Location()), p.w.URL), "?")
	return path
}

// text is what he reads.
func (p *person) text() string {
	p.t.Helper()
	return see(p, chromedp.Evaluate[string]("document.body.innerText"))
}

// reads fails if one of these words is not on the page.
func (p *person) reads(words ...string) {
	p.t.Helper()
	text := p.text()
	for _, word := range words {
		if !strings.Contains(text, word) {
			p.t.Fatalf("%s does not say %q:\n%s", p.at(), word, text)
		}
	}
}

// readsSoon looks at the page again until these words are on it.
func (p *person) readsSoon(words ...string) {
	p.t.Helper()
	for end := time.Now().Add(harness.Timeout); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if text := p.text(); !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) }) {
			return
		}
		if _, err := p.goes(chromedp.Navigate(see(p, chromedp.Location()))); err != nil {
			p.t.Fatal(err)
		}
	}
	p.reads(words...)
}
