package browser

import (
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/external"
	"bsmtpd/test/tier"
)

// demoUsers lists one demo user per role: operator, help desk, partner and customer.
var demoUsers = []string{"marloes", "anna", "netwerkhulp", "jansen"}

// maxPagesPerKind limits the pages visited per pageKind, because pages of the same kind are rendered alike.
const maxPagesPerKind = 2

var (
	idRE          = regexp.MustCompile(`/[0-9A-V]{13}`)
	uidRE         = regexp.MustCompile(`(/mail/\d+)/\d+`)
	nameRE        = regexp.MustCompile(`^(/customers|/as|/queues/[a-z]+|/people|/domains|/inbox)/[^/?]+`)
	ignoredParams = []string{"after", "q", "back", "next", "domain", "account", "sender", "older", "younger", "sort", "why", "whom", "all", "folder", "uid", "days"} // query parameters that pageKind ignores
)

// pageKind reduces a URL to a pattern without IDs and names. URLs with the same pattern use the same template.
func pageKind(link *url.URL) string {
	if base := path.Base(link.Path); base == "new" || base == "add" { // a creation form, not the name of an object
		return link.Path
	}
	pattern := nameRE.ReplaceAllString(idRE.ReplaceAllString(uidRE.ReplaceAllString(link.Path, "$1/UID"), "/ID"), "$1/NAME")
	q := link.Query()
	for _, name := range ignoredParams {
		q.Del(name)
	}
	return pattern + "?" + q.Encode()
}

// crawl follows links from the home page and calls f on each page. It visits at most maxPerKind pages of each kind.
func (b *browserTab) crawl(maxPerKind int, f func(path string)) {
	b.t.Helper()
	todo, seen, countByKind := []string{"/"}, map[string]bool{"/": true}, map[string]int{}
	for len(todo) > 0 {
		path := todo[0]
		todo = todo[1:]
		if status := b.open(path); status != 200 {
			b.t.Errorf("%s: status %d\n%s", path, status, b.text())
			continue
		}
		f(path)
		for _, link := range mustRun(b, chromedp.Evaluate[[]string](`[...document.querySelectorAll("a[href]:not([download])")].map(a => a.href)`)) {
			u, err := url.Parse(link)
			if err != nil || u.Scheme+"://"+u.Host != b.fx.URL || u.Path == "/language" || strings.HasPrefix(u.Path, "/static/") || strings.HasPrefix(u.Path, "/api/") || strings.Contains(u.Path, "export") {
				continue
			}
			u.Fragment = ""
			next := u.RequestURI()
			if k := pageKind(u); !seen[next] && countByKind[k] < maxPerKind {
				seen[next] = true
				countByKind[k]++
				todo = append(todo, next)
			}
		}
	}
}

// violation is an accessibility violation reported by axe-core.
type violation struct {
	ID, Impact, Help string
	Nodes            []struct {
		HTML           string
		FailureSummary string
	}
}

// overflowScript returns the excess width and the offending elements if the page is wider than the viewport.
const overflowScript = `(() => {
	const page = document.documentElement, room = page.clientWidth
	if (page.scrollWidth <= room) return []
	const wide = [...document.querySelectorAll("body *")].filter(e => e.getBoundingClientRect().right > room && !e.closest(".scroll"))
	return ["by " + (page.scrollWidth - room) + " pixels"].concat(wide.slice(-3).map(e => e.outerHTML.slice(0, 200)))
})()`

// Every page must be usable with impaired vision and without a mouse.
func TestEveryPageIsAccessible(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	axe, fx := readAxe(t), demo(t)
	customer := []string{"jansen"} // axe needs about a CPU second per page, and staff users have many pages
	for _, user := range tier.Pick(customer, customer, demoUsers) {
		if user == "anna" {
			continue // the help desk sees the same pages as an operator
		}
		for _, mode := range []displayMode{{}, {narrow: true, dark: true, language: "nl"}} {
			if user == "netwerkhulp" && mode == (displayMode{}) {
				continue // a partner sees the customer pages, but with the widest menu
			}
			t.Run(user+", "+mode.String(), func(t *testing.T) {
				b := newTab(t, fx, mode).logIn(user)
				b.crawl(1, func(string) { b.checkAccessible(axe) })
			})
		}
	}
	t.Run("emergency inbox", func(t *testing.T) {
		visitInboxPages(t, displayMode{narrow: true, dark: true, language: "nl"}, func(b *browserTab, _ string) { b.checkAccessible(axe) })
	})
}

// readAxe returns the source of axe-core. It skips the test if that is not installed.
func readAxe(t *testing.T) string {
	t.Helper()
	axe, err := os.ReadFile(external.Path(t, "axe"))
	if err != nil {
		t.Fatal(err)
	}
	return string(axe)
}

// checkAccessible fails the test if the current page has a serious violation or is wider than the screen.
func (b *browserTab) checkAccessible(axe string) {
	b.t.Helper()
	path := mustRun(b, chromedp.Location())
	// Inject axe through the DevTools protocol, because the page does not allow third-party scripts.
	mustRun(b, chromedp.Evaluate[chromedp.Void](axe+";void 0"))
	const script = `axe.run({resultTypes:["violations"]}).then(r => r.violations)`
	for _, v := range mustRun(b, chromedp.Evaluate[[]violation](script, chromedp.EvalAwaitPromise)) {
		if slices.Contains([]string{"serious", "critical"}, v.Impact) {
			b.t.Errorf("%s: %s (%s): %s\n%s", path, v.Help, v.ID, v.Nodes[0].HTML, v.Nodes[0].FailureSummary)
		}
	}
	if wide := mustRun(b, chromedp.Evaluate[[]string](overflowScript)); len(wide) > 0 {
		b.t.Errorf("%s is wider than the screen:\n%s", path, strings.Join(wide, "\n"))
	}
}
