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

// browserTab is one user's browser tab, with its own cookies.
type browserTab struct {
	t    *testing.T
	fx   *fixture
	ctx  context.Context
	mode displayMode
}

// displayMode holds the browser settings with which pages are viewed.
type displayMode struct {
	narrow, dark, noScripts bool
	language                string // "en" or "nl"; empty means English
}

func (m displayMode) String() string {
	var names []string
	for _, option := range []struct {
		enabled bool
		name    string
	}{{m.narrow, "narrow"}, {m.dark, "dark"}, {m.noScripts, "no scripts"}, {m.language != "", m.language}} {
		if option.enabled {
			names = append(names, option.name)
		}
	}
	if len(names) == 0 {
		return "wide"
	}
	return strings.Join(names, ", ")
}

// newTab opens a tab in a new browser context. It skips the test if Chromium is not installed.
func newTab(t *testing.T, fx *fixture, m displayMode) *browserTab {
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
	if err := chromedp.Do(ctx); err != nil { // the tab lives as long as the context of its first action
		t.Fatal(err)
	}
	b := &browserTab{t, fx, ctx, m}
	width, height := int64(1280), int64(900)
	if m.narrow {
		width, height = 360, 740
	}
	scheme := "light"
	if m.dark {
		scheme = "dark"
	}
	b.do(chromedp.EmulateViewport(width, height), chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
		if err == nil && m.noScripts {
			_, err = cdp.Call(ctx, tab, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
		}
		return err
	}))
	if m.language != "" {
		b.open("/language?to=" + m.language)
	}
	return b
}

// run runs one browser action. Each action has its own timeout, so that a long scenario does not fail on a slow
// machine.
func run[T any](b *browserTab, step chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, harness.Timeout)
	defer cancel()
	return chromedp.Run(ctx, step)
}

// mustRun is like run, but fails the test on an error.
func mustRun[T any](b *browserTab, step chromedp.Action[T]) T {
	b.t.Helper()
	v, err := run(b, step)
	if err != nil {
		b.t.Fatal(err)
	}
	return v
}

func (b *browserTab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	mustRun(b, chromedp.Steps(steps...))
}

// navigate runs an action that loads another page, and waits for the final page. Some pages show the data at hand
// and then use a Refresh header to load results that need a lookup. navigate waits for that second load too,
// because it would abort the test's next navigation or make a screenshot hang.
func (b *browserTab) navigate(step chromedp.Action[chromedp.Void]) (*network.Response, error) {
	ctx, cancel := context.WithTimeout(b.ctx, harness.Timeout)
	defer cancel()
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

// open navigates to path and returns the HTTP status.
func (b *browserTab) open(path string) int {
	b.t.Helper()
	r, err := b.navigate(chromedp.Navigate(b.fx.URL + path))
	if err != nil {
		b.t.Fatalf("%s: %v", path, err)
	}
	return int(r.Status)
}

// setClientIP sets the tab's client IP address in X-Forwarded-For, as a reverse proxy would.
func (b *browserTab) setClientIP(address string) {
	b.t.Helper()
	b.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, network.SetExtraHTTPHeaders, network.SetExtraHTTPHeadersParams{Headers: network.Headers{"X-Forwarded-For": address}})
		return err
	}))
}

// logIn logs in as the named user of the fixture and returns b.
func (b *browserTab) logIn(name string) *browserTab {
	b.t.Helper()
	b.open("/login")
	b.fill("login", name)
	b.fill("password", b.fx.password(name))
	b.click("Log in", "Log in", "Inloggen")
	if b.path() == "/login" {
		b.t.Fatalf("%s cannot log in, and is at %s:\n%s", name, mustRun(b, chromedp.Location()), b.text())
	}
	return b
}

// fill replaces the contents of the named form field by typing value.
func (b *browserTab) fill(name, value string) {
	b.t.Helper()
	field := chromedp.CSS(`main [name="` + name + `"]`)
	b.do(chromedp.Clear(field), chromedp.SendKeys(field, value))
}

// checkBox clicks the named checkbox.
func (b *browserTab) checkBox(name string) {
	b.t.Helper()
	b.do(chromedp.Click(chromedp.CSS(`main input[type=checkbox][name="` + name + `"]`)))
}

// click clicks a button or link that has one of the labels, and waits for the next page.
func (b *browserTab) click(labels ...string) {
	b.t.Helper()
	var paths []string
	for _, label := range labels {
		for _, kind := range []string{"button", "a"} {
			paths = append(paths, `//`+kind+`[normalize-space()="`+label+`"]`)
		}
	}
	b.clickXPath(fmt.Sprintf("%q", labels), strings.Join(paths, " | "))
}

// clickXPath clicks the element that an XPath expression selects, and waits for the next page.
func (b *browserTab) clickXPath(description, path string) {
	b.t.Helper()
	before := b.path()
	// The page is fully loaded, so fail immediately instead of waiting for a missing element.
	if !mustRun(b, chromedp.Evaluate[bool](fmt.Sprintf("document.evaluate(%q, document, null, XPathResult.BOOLEAN_TYPE).booleanValue", path))) {
		b.t.Fatalf("on %s there is no %s to press:\n%s", before, description, b.text())
	}
	if _, err := b.navigate(chromedp.Click(chromedp.Search(path))); err != nil {
		b.t.Fatalf("on %s, %s: %v\n%s", before, description, err, b.text())
	}
}

// path returns the URL path of the current page.
func (b *browserTab) path() string {
	b.t.Helper()
	path, _, _ := strings.Cut(strings.TrimPrefix(mustRun(b, chromedp.Location()), b.fx.URL), "?")
	return path
}

// text returns the visible text of the current page.
func (b *browserTab) text() string {
	b.t.Helper()
	return mustRun(b, chromedp.Evaluate[string]("document.body.innerText"))
}

// expectText fails the test unless the page contains all of wants.
func (b *browserTab) expectText(wants ...string) {
	b.t.Helper()
	text := b.text()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			b.t.Fatalf("%s does not say %q:\n%s", b.path(), want, text)
		}
	}
}

// reloadUntilText reloads the page until it contains all of wants.
func (b *browserTab) reloadUntilText(wants ...string) {
	b.t.Helper()
	for deadline := time.Now().Add(harness.Timeout); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		if text := b.text(); !slices.ContainsFunc(wants, func(want string) bool { return !strings.Contains(text, want) }) {
			return
		}
		if _, err := b.navigate(chromedp.Navigate(mustRun(b, chromedp.Location()))); err != nil {
			b.t.Fatal(err)
		}
	}
	b.expectText(wants...)
}
