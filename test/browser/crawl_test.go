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

// demoUsers are those who log in to the town, with the first page of their pages.
var demoUsers = []string{"marloes", "anna", "netwerkhulp", "jansen"}

// maxPagesPerKind is how many pages of a kind are looked at: one message is made as the other.
const maxPagesPerKind = 2

var (
	idRE          = regexp.MustCompile(`/[0-9A-V]{13}`)
	uidRE         = regexp.MustCompile(`(/mail/\d+)/\d+`)
	nameRE        = regexp.MustCompile(`^(/customers|/as|/queues/[a-z]+|/people|/domains)/[^/?]+`)
	ignoredParams = []string{"after", "q", "back", "next", "domain", "account", "sender", "older", "younger", "sort", "why", "whom", "all", "folder", "uid"} // do not make another kind of page
)

// pageKind is what pages have in common that come from one template.
func pageKind(link *url.URL) string {
	if base := path.Base(link.Path); base == "new" || base == "add" { // no name of anything
		return link.Path
	}
	pattern := nameRE.ReplaceAllString(idRE.ReplaceAllString(uidRE.ReplaceAllString(link.Path, "$1/UID"), "/ID"), "$1/NAME")
	q := link.Query()
	for _, name := range ignoredParams {
		q.Del(name)
	}
	return pattern + "?" + q.Encode()
}

// crawl goes to every page to which links lead, so many of each kind, and calls f there.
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

// violation is what axe-core finds.
type violation struct {
	ID, Impact, Help string
	Nodes            []struct {
		HTML           string
		FailureSummary string
	}
}

// overflowScript gives what makes a page wider than the screen.
const overflowScript = `(() => {
	const page = document.documentElement, room = page.clientWidth
	if (page.scrollWidth <= room) return []
	const wide = [...document.querySelectorAll("body *")].filter(e => e.getBoundingClientRect().right > room && !e.closest(".scroll"))
	return ["by " + (page.scrollWidth - room) + " pixels"].concat(wide.slice(-3).map(e => e.outerHTML.slice(0, 200)))
})()`

// Whoever cannot see well, or uses no mouse, reads and does everything too.
func TestEveryPageIsAccessible(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("only pictures")
	}
	axe, err := os.ReadFile(external.Path(t, "axe"))
	if err != nil {
		t.Fatal(err)
	}
	fx := demo(t)
	customer := []string{"jansen"} // axe needs about a CPU second for each page, and the staff have many
	for _, user := range tier.Pick(customer, customer, demoUsers) {
		if user == "anna" {
			continue // she sees what an operator sees
		}
		for _, mode := range []displayMode{{}, {narrow: true, dark: true, language: "nl"}} {
			if user == "netwerkhulp" && mode == (displayMode{}) {
				continue // and he, but for the widest menu of all, what customers see
			}
			t.Run(user+", "+mode.String(), func(t *testing.T) {
				b := newTab(t, fx, mode).logIn(user)
				b.crawl(1, func(path string) {
					// Through the debugger: the page itself may run no script of strangers.
					mustRun(b, chromedp.Evaluate[chromedp.Void](string(axe)+";void 0"))
					for _, v := range mustRun(b, chromedp.Evaluate[[]violation](`axe.run({resultTypes:["violations"]}).then(r => r.violations)`, chromedp.EvalAwaitPromise)) {
						if slices.Contains([]string{"serious", "critical"}, v.Impact) {
							t.Errorf("%s: %s (%s): %s\n%s", path, v.Help, v.ID, v.Nodes[0].HTML, v.Nodes[0].FailureSummary)
						}
					}
					if wide := mustRun(b, chromedp.Evaluate[[]string](overflowScript)); len(wide) > 0 {
						t.Errorf("%s is wider than the screen:\n%s", path, strings.Join(wide, "\n"))
					}
				})
			})
		}
	}
}
